// Follows the recorder's timeline. Its watch announces new entries, which are then fetched.

import { useEffect, useState } from "preact/hooks";

import { type ApiError, request, sleep, toError } from "../api";
import { href } from "../router";
import { historyPath, useSession } from "../session";
import { useStore } from "../store";
import { readLines } from "../streams";
import type { Entry } from "../types";
import { observed } from "./observed";

/** The shortest time between two requests. */
const MIN_INTERVAL = 500;
const RETRY_DELAY = 2000;
const PAGE = 100;
/** A page may be empty although earlier ones are not. */
const MAX_EMPTY_PAGES = 10;
const MAX_ENTRIES = 2000;

interface Page {
  entries: Entry[];
  latest: number;
  continue?: number;
}

export interface Timeline {
  entries?: Entry[];
  error?: ApiError;
  /** Present if there may be earlier entries. */
  loadEarlier?: () => void;
}

async function fetchPage(path: string, before?: number): Promise<Page> {
  let page = await request<Page>(href(path, { continue: before }));
  const { latest } = page;
  for (let empty = 0; page.entries.length === 0 && page.continue && empty < MAX_EMPTY_PAGES; empty++) {
    page = await request<Page>(href(path, { continue: page.continue }));
  }
  return { ...page, latest };
}

function prepend(newer: Page, page: Page | undefined): Page {
  // With a gap between them, only the newer entries are kept.
  if (!page || newer.continue) return newer;
  if (newer.entries.length === 0) return page;
  const entries = [...newer.entries, ...page.entries];
  return {
    ...newer,
    entries: entries.slice(0, MAX_ENTRIES),
    continue: entries[MAX_ENTRIES] ? entries[MAX_ENTRIES - 1]?.seq : page.continue,
  };
}

/** On a cluster without a recorder, it has what this tab has observed. */
export function useTimeline(namespace: string, usersOnly: boolean): Timeline {
  const path = href(historyPath(namespace, "timelines/recent"), { usersOnly: String(usersOnly), limit: PAGE });
  const { hasRecorder } = useSession();
  const seen = useStore(observed);
  const [page, setPage] = useState<Page>();
  const [error, setError] = useState<ApiError>();
  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    let isStale = true;
    const watch = async (): Promise<void> => {
      const onLines = (lines: string[]): void => void (isStale ||= lines.length > 0);
      for (; !signal.aborted; await sleep(RETRY_DELAY, signal)) {
        // Without a watch this polls, and the request reports the reason.
        await readLines(historyPath(namespace, "timelines?watch=1"), { signal, onLines }).catch(() => (isStale = true));
      }
    };
    const run = async (): Promise<void> => {
      for (let after: number | undefined; !signal.aborted; await sleep(MIN_INTERVAL, signal)) {
        if (!isStale || (document.hidden && after !== undefined)) continue;
        isStale = false;
        try {
          const newer = await fetchPage(href(path, { after }));
          if (signal.aborted) return;
          after = newer.latest;
          setPage((previous) => prepend(newer, previous));
          setError(undefined);
        } catch (thrown) {
          isStale = true;
          setError(toError(thrown));
          await sleep(RETRY_DELAY, signal);
        }
      }
    };
    setPage(undefined);
    if (hasRecorder) void Promise.all([run(), watch()]);
    return () => controller.abort();
  }, [path, namespace, hasRecorder]);
  const append = (earlier: Page): void =>
    setPage((current) =>
      current && current.continue === page?.continue
        ? { ...earlier, entries: [...current.entries, ...earlier.entries] }
        : current,
    );
  const loadEarlier = (): void =>
    void fetchPage(path, page?.continue).then(append, (thrown) => setError(toError(thrown)));
  if (!hasRecorder) return { entries: seen.filter((entry) => !namespace || entry.namespace === namespace) };
  return { entries: page?.entries, error, loadEarlier: page?.continue ? loadEarlier : undefined };
}
