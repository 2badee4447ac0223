// Compares and merges objects field by field. Pure.

import { toJson } from "./json";

type Fields = Record<string, unknown>;

export interface Difference {
  path: string;
  before: string | null;
  after: string | null;
}

const isMap = (value: unknown): value is Fields => typeof value === "object" && !!value && !Array.isArray(value);

export function isEqual(a: unknown, b: unknown): boolean {
  if (typeof a !== "object" || typeof b !== "object" || !a || !b) return a === b;
  const keys = new Set([...Object.keys(a), ...Object.keys(b)]);
  return Array.isArray(a) === Array.isArray(b) && [...keys].every((key) => isEqual(own(a, key), own(b, key)));
}

const own = (value: object, key: string): unknown => (Object.hasOwn(value, key) ? Reflect.get(value, key) : undefined);

/** A list's items by their names, if they have distinct ones, as containers and variables do. */
function byName(list: unknown): Map<string, unknown> | undefined {
  if (!Array.isArray(list) || !list.every((item) => isMap(item) && typeof item.name === "string")) return undefined;
  const items = new Map(list.map((item: Fields) => [String(item.name), item]));
  return items.size === list.length ? items : undefined;
}

/** The parts of several versions of a value, if all are maps or all are named lists. */
function partsOf(versions: unknown[]): { isList: boolean; parts: Map<string, unknown>[] } | undefined {
  if (versions.every(isMap)) return { isList: false, parts: versions.map((it) => new Map(Object.entries(it))) };
  const lists = versions.flatMap((it) => byName(it) ?? []);
  return lists.length === versions.length ? { isList: true, parts: lists } : undefined;
}

const keysOf = (...parts: (Map<string, unknown> | undefined)[]): string[] => [
  ...new Set(parts.flatMap((part) => [...(part?.keys() ?? [])])),
];

const childPath = (path: string, key: string, isList: boolean): string =>
  isList ? `${path}[${key}]` : path ? `${path}.${key}` : key;

/** Makes in `theirs` the changes from `base` to `mine`. It throws if both have changed one field differently. */
export function merge(base: unknown, mine: unknown, theirs: unknown, path = ""): unknown {
  if (isEqual(base, mine) || isEqual(mine, theirs)) return theirs;
  if (isEqual(base, theirs)) return mine;
  // One side may have added the first entry of a map or a list, or removed the last.
  const empty = [base, mine, theirs].some(Array.isArray) ? [] : {};
  const split = partsOf([base ?? empty, mine ?? empty, theirs ?? empty]);
  const isRemovedItem = path.endsWith("]") && (mine === undefined || theirs === undefined);
  if (!split || isRemovedItem) throw new Error(`Someone else has changed ${path} meanwhile.`);
  const [old, ours, other] = split.parts;
  const keepsOrder = isEqual(keysOf(old), keysOf(ours));
  const entries = (keepsOrder ? keysOf(other, ours, old) : keysOf(ours, other, old))
    .map((key) => [key, merge(old?.get(key), ours?.get(key), other?.get(key), childPath(path, key, split.isList))])
    .filter(([, value]) => value !== undefined);
  return split.isList ? entries.map(([, value]) => value) : Object.fromEntries(entries);
}

/** The JSON merge patch that turns `before` into `after`. */
export function mergePatch(before: unknown, after: unknown): unknown {
  if (!isMap(before) || !isMap(after)) return after ?? null;
  const changed = Object.keys({ ...before, ...after }).filter((key) => !isEqual(own(before, key), own(after, key)));
  return Object.fromEntries(changed.map((key) => [key, mergePatch(own(before, key), own(after, key))]));
}

export function differences(before: unknown, after: unknown, path = ""): Difference[] {
  if (isEqual(before, after)) return [];
  const split = partsOf([before ?? {}, after ?? {}]) ?? partsOf([before, after]);
  const [old, now] = split?.parts ?? [];
  const inner = keysOf(old, now).flatMap((key) =>
    differences(old?.get(key), now?.get(key), childPath(path, key, split?.isList ?? false)),
  );
  const text = (value: unknown): string | null =>
    value === undefined ? null : typeof value === "string" ? value : toJson(value);
  return inner.length > 0 ? inner : [{ path, before: text(before), after: text(after) }];
}

/** The value at a path of the API server's, such as `.spec.containers[name="web"].image`. A key may contain dots. */
export function fieldAt(value: unknown, path: string): unknown {
  if (path === "") return value;
  if (Array.isArray(value)) {
    const [whole, keys = ""] = /^\[((?:"(?:[^"\\]|\\.)*"|[^\]"])*)\]/.exec(path) ?? [];
    const wanted = [...keys.matchAll(/(\w+)=("(?:[^"\\]|\\.)*"|[^,]+)/g)];
    const matches = (item: unknown): boolean =>
      wanted.every(([, key = "", json]) => isMap(item) && toJson(item[key]) === json);
    return whole && wanted.length > 0 ? fieldAt(value.find(matches), path.slice(whole.length)) : undefined;
  }
  const keys = Object.keys(isMap(value) ? value : {}).filter((key) => path.startsWith(`.${key}`));
  return keys
    .sort((a, b) => b.length - a.length)
    .map((key) => fieldAt((value as Fields)[key], path.slice(key.length + 1)))
    .find((found) => found !== undefined);
}
