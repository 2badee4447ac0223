// Lists a resource page by page, and then follows it. Watches use WebSockets, because a browser opens only six HTTP
// connections to a host.

import { useEffect, useState } from "preact/hooks";

import { ApiError, request, sleep, socket, toError } from "./api";
import { fromJson } from "./json";
import { href } from "./router";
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
      // After a reconnect, the previous list stays until this one is complete.
      if (!token || !this.isComplete) {
        [this.objects, this.isComplete] = [objects, !token];
        this.flush();
      }
      if (!token) return page.metadata.resourceVersion;
    }
  }

  /** Resolves when the watch ends, with whether it had opened. */
  private watch(resourceVersion: string): Promise<boolean> {
    const stream = socket(href(this.path, { watch: 1, resourceVersion }), this.isTable ? ["trireme.table"] : []);
    const close = (): void => stream.close();
    this.signal.addEventListener("abort", close);
    let wasOpen = false;
    stream.onopen = () => (wasOpen = true);
    stream.onmessage = ({ data }: MessageEvent<string>) => {
      const event = fromJson<{ type: string; object: Page & KubeObject }>(data);
      if (event.type === "ERROR") return close();
      for (const object of this.isTable ? rows(event.object) : [event.object]) {
        if (event.type === "DELETED") this.objects.delete(key(object));
        else this.objects.set(key(object), object);
      }
      this.timer ??= setTimeout(() => this.flush(), RENDER_DELAY);
    };
    return new Promise((resolve) => {
      stream.onclose = () => {
        this.signal.removeEventListener("abort", close);
        resolve(wasOpen);
      };
    });
  }

  private flush(): void {
    this.timer = undefined;
    const list = { items: [...this.objects.values()], columns: this.columns, isComplete: this.isComplete };
    if (!this.signal.aborted) this.publish(() => list);
  }
}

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
