// Follows the logs of some containers. A log outlives its container's restart, and its Pod's deletion.

import { useEffect, useMemo, useState } from "preact/hooks";

import { type ApiError, sleep, toError } from "../../api";
import { href } from "../../router";
import { readLines } from "../../streams";
import { type Line, LogBuffer } from "./log-lines";

export const MAX_PODS = 20;
const MAX_CHARS = 8 << 20;
const RETRY_DELAY = 3000;
const RENDER_DELAY = 200;

/** A Pod's name, and the URL of its container's log. */
export type Source = [pod: string, url: string];

export interface Log {
  pod: string;
  /** Undefined until the log has opened. */
  lines?: Line[];
  isCut: boolean;
  error?: ApiError;
}

class Reader {
  private readonly controller = new AbortController();
  private readonly buffer: LogBuffer;
  private hasOpened = false;
  private error?: ApiError;

  constructor(
    private readonly source: Source,
    tailLines: number,
    maxChars: number,
    private readonly onChange: () => void,
  ) {
    this.buffer = new LogBuffer(tailLines, maxChars);
  }

  async run(isFollowed: boolean): Promise<void> {
    const { signal } = this.controller;
    const onLines = (lines: string[], rest: string): void => {
      this.buffer.add(lines, rest);
      this.hasOpened = true;
      this.error = undefined;
      this.onChange();
    };
    for (; !signal.aborted; await sleep(RETRY_DELAY, signal)) {
      const query = { ...this.buffer.resume(), timestamps: "true", follow: String(isFollowed) };
      try {
        await readLines(href(this.source[1], query), { signal, onLines });
        if (!isFollowed) return;
      } catch (error) {
        this.error = toError(error);
        this.onChange();
      }
    }
  }

  stop(): void {
    this.controller.abort();
    this.error = undefined;
  }

  get isStopped(): boolean {
    return this.controller.signal.aborted;
  }

  get log(): Log {
    const lines = this.hasOpened ? this.buffer.all() : undefined;
    return { pod: this.source[0], lines, isCut: this.buffer.isCut, error: this.error };
  }
}

class Readers {
  private readonly readers = new Map<string, Reader>();
  private timer?: number;

  constructor(
    private readonly tailLines: number,
    private readonly isFollowed: boolean,
    private readonly publish: (logs: Log[]) => void,
  ) {}

  follow(sources: Source[]): void {
    const urls = sources.map(([, url]) => url);
    this.readers.forEach((reader, url) => urls.includes(url) || reader.stop());
    const stopped = [...this.readers].filter(([, reader]) => reader.isStopped).map(([url]) => url);
    // A StatefulSet's new Pod has the name of the old one.
    stopped
      .filter((url, index) => urls.includes(url) || index < stopped.length - MAX_PODS)
      .forEach((url) => this.readers.delete(url));
    for (const source of sources.filter(([, url]) => !this.readers.has(url))) {
      const reader = new Reader(source, this.tailLines, MAX_CHARS / sources.length, () => this.schedule());
      this.readers.set(source[1], reader);
      void reader.run(this.isFollowed);
    }
  }

  close(): void {
    this.readers.forEach((reader) => reader.stop());
    clearTimeout(this.timer);
    this.publish([]);
  }

  private schedule(): void {
    this.timer ??= setTimeout(() => {
      this.timer = undefined;
      this.publish([...this.readers.values()].map((reader) => reader.log));
    }, RENDER_DELAY);
  }
}

export function useLogs(sources: Source[], tailLines: number, isFollowed: boolean): Log[] {
  const [logs, setLogs] = useState<Log[]>([]);
  const readers = useMemo(() => new Readers(tailLines, isFollowed, setLogs), [tailLines, isFollowed]);
  useEffect(() => () => readers.close(), [readers]);
  useEffect(() => readers.follow(sources), [readers, sources]);
  return logs;
}
