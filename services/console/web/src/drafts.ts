// Keeps unsaved text across navigation, a reload and a new sign-in, until it is saved or discarded.

import { useState } from "preact/hooks";

import { fromJson, toJson } from "./json";
import { useSession } from "./session";

/** The browser may write session storage to disk, so these stay in memory. */
const MENTIONS_SECRET = /kind\W+Secret\b/;

const inMemory = new Map<string, string>();
addEventListener("beforeunload", (event) => inMemory.size > 0 && event.preventDefault());

function store(key: string, json: string | undefined): void {
  inMemory.delete(key);
  sessionStorage.removeItem(key);
  if (json === undefined) return;
  try {
    if (!MENTIONS_SECRET.test(json)) return sessionStorage.setItem(key, json);
  } catch {
    // The storage is full.
  }
  inMemory.set(key, json);
}

/** State that outlives its component. Setting it to undefined discards it. */
export function useDraft<T>(name: string): [T | undefined, (draft: T | undefined) => void] {
  const key = `trireme.draft ${useSession().user} ${name}`;
  const [draft, setDraft] = useState(() => {
    const json = inMemory.get(key) ?? sessionStorage.getItem(key);
    return json === null ? undefined : fromJson<T>(json);
  });
  const set = (value: T | undefined): void => {
    setDraft(value);
    store(key, value === undefined ? undefined : toJson(value));
  };
  return [draft, set];
}
