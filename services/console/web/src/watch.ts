// Lists a resource page by page, and then follows it.

import { useEffect, useState } from "preact/hooks";

import { ApiError, request, sleep, toError } from "./api";
import { fromJson } from "./json";
import { href } from "./router";
import { readLines } from "./streams";
import type { Column, KubeObject, Row } from "./types";

const TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io";
/** The first screen waits only for the first page. */
const FIRST_PAGE = 200;
const PAGE = 2000;
const RENDER_DELAY = 100;
const RETRY_DELAY = 2000;
const POLL_INTERVAL = 10_000;

export interface List<T> {
  /** Undefined until the first page has arrived. */
  items?: T[];
  columns: Column[];
  isComplete: boolean;
  error?: ApiError;
}

interface Page {
  metadata: { resourceVersion?: string; continue?: string };
  items?: KubeObject[];
  columnDefinitions?: Column[];
  rows?: { cells: unknown[]; object: KubeObject }[];
}

/** An object before and after a change. */
type Pair = [KubeObject | undefined, KubeObject | undefined];
type Listener = (changes: Pair[], isFirstList: boolean) => void;

const key = ({ metadata }: KubeObject): string => `${metadata.namespace}/${metadata.name}`;

function rows(page: Page): Row[] {
  return (page.rows ?? []).map(({ cells, object }) => {
    const { name, namespace, uid, resourceVersion, creationTimestamp, deletionTimestamp, labels } = object.metadata;
    const metadata = { name, namespace, uid, resourceVersion, creationTimestamp, deletionTimestamp, labels };
    return { cells, metadata, received: Date.now() };
  });
}

class Follower {
  private objects = new Map<string, KubeObject>();
  private columns: Column[] = [];
  private isComplete = false;
  private timer?: number;

  constructor(
    private readonly path: string,
    private readonly isTable: boolean,
    private readonly signal: AbortSignal,
    private readonly publish: (update: (previous: List<KubeObject>) => List<KubeObject>) => void,
    private readonly onChanges?: Listener,
  ) {}

  async run(): Promise<void> {
    while (!this.signal.aborted) {
      let delay = RETRY_DELAY;
      try {
        const revision = await this.list();
        // Some resources cannot be watched.
        if (!revision || !(await this.watch(revision))) delay = POLL_INTERVAL;
      } catch (thrown) {
        const error = toError(thrown);
        if (!this.signal.aborted) this.publish((previous) => ({ ...previous, error }));
        if (error.code < 500 && error.code !== 410) delay = POLL_INTERVAL;
      }
      await sleep(delay, this.signal);
    }
  }

  private async list(): Promise<string | undefined> {
    const objects = new Map<string, KubeObject>();
    const options = { signal: this.signal, headers: { accept: this.isTable ? TABLE : "application/json" } };
    for (let token: string | undefined; ;) {
      const page = await request<Page>(href(this.path, { limit: token ? PAGE : FIRST_PAGE, continue: token }), options);
      for (const object of page.items ?? rows(page)) objects.set(key(object), object);
      this.columns = page.columnDefinitions ?? this.columns;
      token = page.metadata.continue;
      if (!token && this.onChanges) this.compare(objects);
      // After a reconnect, the previous list stays until this one is complete.
      if (!token || !this.isComplete) {
        [this.objects, this.isComplete] = [objects, !token];
        this.flush();
      }
      if (!token) return page.metadata.resourceVersion;
    }
  }

  /** Resolves when the watch ends, with whether it had opened. */
  private async watch(resourceVersion: string): Promise<boolean> {
    let wasOpen = false;
    const onLines = (lines: string[]): void => {
      wasOpen = true;
      for (const event of lines.map(fromJson<{ type: string; object: Page & KubeObject }>)) {
        // The server ends the watch after an error.
        if (event.type === "ERROR") return;
        for (const object of this.isTable ? rows(event.object) : [event.object]) {
          const isDeleted = event.type === "DELETED";
          this.onChanges?.(
            [[isDeleted ? object : this.objects.get(key(object)), isDeleted ? undefined : object]],
            false,
          );
          if (isDeleted) this.objects.delete(key(object));
          else this.objects.set(key(object), object);
        }
        this.timer ??= setTimeout(() => this.flush(), RENDER_DELAY);
      }
    };
    const options = { signal: this.signal, accept: this.isTable ? TABLE : undefined, onLines };
    // The list that follows reports the reason.
    await readLines(href(this.path, { watch: 1, resourceVersion }), options).catch(() => undefined);
    return wasOpen;
  }

  /** Reports what differs in a new list. */
  private compare(objects: Map<string, KubeObject>): void {
    const previous = this.isComplete ? this.objects : new Map<string, KubeObject>();
    const pairs = [...new Set([...previous.keys(), ...objects.keys()])].map((id): Pair => [
      previous.get(id),
      objects.get(id),
    ]);
    this.onChanges?.(
      pairs.filter(([a, b]) => a?.metadata.resourceVersion !== b?.metadata.resourceVersion),
      !this.isComplete,
    );
  }

  private flush(): void {
    this.timer = undefined;
    const list = { items: [...this.objects.values()], columns: this.columns, isComplete: this.isComplete };
    if (!this.signal.aborted) this.publish(() => list);
  }
}

/** Reports the changes of the objects at a path, until the signal aborts. */
export const follow = (path: string, signal: AbortSignal, onChanges: Listener): void =>
  void new Follower(path, false, signal, () => undefined, onChanges).run();

const EMPTY = { columns: [], isComplete: false };

function useFollower(path: string | undefined, isTable: boolean): List<KubeObject> {
  const [list, setList] = useState<List<KubeObject>>(EMPTY);
  useEffect(() => {
    const controller = new AbortController();
    setList(EMPTY);
    if (path) void new Follower(path, isTable, controller.signal, setList).run();
    return () => controller.abort();
  }, [path, isTable]);
  return list;
}

/** The objects at a path, kept current. */
export const useList = <T = KubeObject>(path: string | undefined): List<T> => useFollower(path, false) as List<T>;

/** The rows of the server's table for a path, kept current. */
export const useTable = (path: string | undefined): List<Row> => useFollower(path, true) as List<Row>;
