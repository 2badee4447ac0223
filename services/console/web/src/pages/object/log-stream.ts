// Reads a container's log. A followed log uses a WebSocket, because a browser opens only six HTTP connections to a host.

import { useEffect, useState } from "preact/hooks";

import { type ApiError, send, sleep, socket, toError } from "../../api";
import { href } from "../../router";

const MAX_CHARS = 8 << 20;
const RETRY_DELAY = 3000;
const RENDER_DELAY = 100;

export interface Log {
  text?: string;
  error?: ApiError;
}

/** Resolves when the stream ends, with whether it had opened. */
function follow(url: string, signal: AbortSignal, show: (text: string) => void): Promise<boolean> {
  const stream = socket(href(url, { follow: "true" }), ["binary.k8s.io"]);
  const decoder = new TextDecoder();
  const close = (): void => stream.close();
  let text: string | undefined;
  let timer: number | undefined;
  const append = (chunk: string): void => {
    text = (text ?? "") + chunk;
    timer ??= setTimeout(() => {
      timer = undefined;
      text = text?.slice(-MAX_CHARS);
      show(text ?? "");
    }, RENDER_DELAY);
  };
  signal.addEventListener("abort", close);
  stream.binaryType = "arraybuffer";
  stream.onopen = () => append("");
  stream.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => append(decoder.decode(data, { stream: true }));
  return new Promise((resolve) => {
    stream.onclose = () => {
      signal.removeEventListener("abort", close);
      resolve(text !== undefined);
    };
  });
}

/** The log at a URL, kept current. The stream ends when the container exits, and it may start again. */
export function useLog(url: string, isFollowed: boolean): Log {
  const [log, setLog] = useState<Log>({});
  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    const show = (text: string): void => void (signal.aborted || setLog({ text }));
    const run = async (): Promise<void> => {
      for (; !signal.aborted; await sleep(RETRY_DELAY, signal)) {
        if (isFollowed && (await follow(url, signal, show))) continue;
        // A WebSocket does not say why it was rejected.
        try {
          show((await (await send(url, { signal })).text()).slice(-MAX_CHARS));
        } catch (error) {
          if (!signal.aborted) setLog((shown) => ({ ...shown, error: toError(error) }));
        }
      }
    };
    setLog({});
    void run();
    return () => controller.abort();
  }, [url, isFollowed]);
  return log;
}

export const isCut = (text: string, lines: number): boolean =>
  text.length >= MAX_CHARS || text.split("\n", lines + 1).length > lines;
