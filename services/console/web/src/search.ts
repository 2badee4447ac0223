// Orders the results of the search box. Pure.

import type { Resource } from "./types";

/** An object, or with an empty name the list of its kind. */
export interface Hit {
  resource: Resource;
  namespace: string;
  name: string;
}

/** Lower is better. Every word must match the name, the namespace or the kind. */
function score({ resource, namespace, name }: Hit, words: string[]): number {
  const kinds = [resource.kind.toLowerCase(), resource.plural, ...resource.shortNames];
  const lower = name.toLowerCase();
  const scores = words.map((word) => {
    if (lower === word || (!name && kinds.includes(word))) return 0;
    if (lower.startsWith(word)) return 1;
    if (lower.includes(word)) return 2;
    if (kinds.includes(word) || namespace === word) return 3;
    return kinds.some((kind) => kind.startsWith(word)) || namespace.includes(word) ? 4 : Infinity;
  });
  return scores.reduce((sum, it) => sum + it, 0);
}

/** Equal hits keep their order, after those in the user's `namespace`. */
export function search(hits: Hit[], query: string, namespace: string): Hit[] {
  const words = query
    .toLowerCase()
    .split(/[\s/]+/)
    .filter(Boolean);
  const scored = hits.map((hit) => ({ hit, score: score(hit, words) + (hit.namespace === namespace ? 0 : 0.5) }));
  const found = scored.filter((it) => it.score < Infinity && words.length > 0);
  return found.sort((a, b) => a.score - b.score).map((it) => it.hit);
}
