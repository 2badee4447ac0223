// One search for the kinds and objects of the whole cluster. Ctrl+K or a slash opens it.

import type { JSX } from "preact";
import { useEffect, useLayoutEffect, useMemo, useState } from "preact/hooks";

import { request, toError } from "../api";
import { count } from "../format";
import { href, navigate } from "../router";
import { type Hit, search } from "../search";
import { apiPath, COMMON_KINDS, findResource, objectHref, qualified, useNamespace, useSession } from "../session";
import type { KubeObject, Resource } from "../types";
import { Dialog } from "./bits";

const METADATA = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json";
const MAX_OBJECTS = 10_000;
const MAX_HITS = 30;
/** Leaves some of the browser's connections to the pages. */
const CONCURRENCY = 4;
/** Many objects that repeat the names of others. */
const SKIPPED = [
  "Event",
  "Lease",
  "ControllerRevision",
  "EndpointSlice",
  "Endpoints",
  "IPAddress",
  "ComponentStatus",
  "PodMetrics",
  "NodeMetrics",
];

export function SearchBox(): JSX.Element {
  const [isOpen, setOpen] = useState(false);
  useLayoutEffect(() => {
    const open = (event: KeyboardEvent): void => {
      const within = (selector: string): boolean => event.target instanceof Element && !!event.target.closest(selector);
      const isShortcut = event.key === "k" && (event.ctrlKey || event.metaKey) && !within(".xterm");
      if (!isShortcut && (event.key !== "/" || within("input, textarea, select, [contenteditable]"))) return;
      event.preventDefault();
      setOpen(true);
    };
    addEventListener("keydown", open);
    return () => removeEventListener("keydown", open);
  }, []);
  return (
    <>
      <button class="search" aria-keyshortcuts="Control+K /" onClick={() => setOpen(true)}>
        Search <kbd aria-hidden="true">/</kbd>
      </button>
      {isOpen && <Results onClose={() => setOpen(false)} />}
    </>
  );
}

interface Index {
  hits: Hit[];
  /** The kinds that could not be read in full, other than for lack of permission. */
  gaps: string[];
  remaining: number;
}

/** Reads the names of all objects that the user may list, those of the common kinds first. */
function useIndex(): Index {
  const { resources, namespace: own } = useSession();
  const selected = useNamespace() || own;
  const [index, setIndex] = useState<Index>({ hits: [], gaps: [], remaining: 1 });
  useEffect(() => {
    const controller = new AbortController();
    const options = { signal: controller.signal, headers: { accept: METADATA } };
    const common = Object.values(COMMON_KINDS).flatMap((kinds) =>
      kinds.flatMap((kind) => findResource(resources, kind) ?? []),
    );
    // A workload comes before its Pods.
    const ordered = [
      ...new Set([...common.toSorted((a, b) => Number(a.kind === "Pod") - Number(b.kind === "Pod")), ...resources]),
    ];
    const queue = ordered.filter((resource) => !SKIPPED.includes(resource.kind));
    const found = new Map(
      ordered.map((resource): [Resource, Hit[]] => [resource, [{ resource, namespace: "", name: "" }]]),
    );
    const gaps: string[] = [];
    let remaining = queue.length;
    type Page = { items?: KubeObject[] | null; metadata?: { continue?: string } };
    const list = (resource: Resource, namespace: string): Promise<Page> =>
      request<Page>(href(apiPath(resource, namespace), { limit: MAX_OBJECTS }), options).catch((error: unknown) => {
        if (toError(error).code !== 403) return { metadata: { continue: "failed" } };
        return resource.namespaced && !namespace ? list(resource, selected) : {};
      });
    const work = async (): Promise<void> => {
      for (let resource; !controller.signal.aborted && (resource = queue.shift());) {
        const { items, metadata } = await list(resource, "");
        for (const { name, namespace = "" } of (items ?? []).map((it) => it.metadata)) {
          found.get(resource)?.push({ resource, namespace, name });
        }
        if (metadata?.continue) gaps.push(resource.kind);
        setIndex({ hits: [...found.values()].flat(), gaps, remaining: --remaining });
      }
    };
    for (let worker = 0; worker < CONCURRENCY; worker++) void work();
    return () => controller.abort();
  }, [resources, selected]);
  return index;
}

/** A custom kind may have the name of another. */
function describe({ resource: { kind, group }, namespace }: Hit): string {
  const isCustom = group.includes(".") && !group.endsWith(".k8s.io");
  return `${kind}${isCustom ? `.${group}` : ""}${namespace && ` in ${namespace}`}`;
}

function Results({ onClose }: { onClose: () => void }): JSX.Element {
  const ns = useNamespace();
  const { hits, gaps, remaining } = useIndex();
  const [query, setQuery] = useState("");
  const [chosen, setChosen] = useState<Hit>();
  const found = useMemo(() => search(hits, query, ns), [hits, query, ns]);
  const shown = found.slice(0, MAX_HITS);
  const position = Math.max(
    0,
    shown.findIndex((hit) => hit === chosen),
  );
  useEffect(() => void document.getElementById(`hit-${position}`)?.scrollIntoView({ block: "nearest" }), [position]);
  const open = (hit: Hit | undefined): void => {
    if (!hit) return;
    const { resource, namespace, name } = hit;
    navigate(name ? objectHref(resource, namespace, name) : href(`/resources/${qualified(resource)}`, { ns }));
    onClose();
  };
  const onKeyDown = (event: KeyboardEvent & { currentTarget: HTMLInputElement }): void => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (event.isComposing || (!step && event.key !== "Enter")) return;
    event.preventDefault();
    if (step) return setChosen(shown.at((position + step) % shown.length));
    // Fast typing is ahead of the page.
    open(event.currentTarget.value === query ? shown[position] : search(hits, event.currentTarget.value, ns)[0]);
  };
  return (
    <Dialog title="Search the cluster" onClose={onClose}>
      <div class="finder">
        <input
          role="combobox"
          aria-label="Name, kind or namespace"
          placeholder="A name, a kind or a namespace"
          aria-expanded={shown.length > 0}
          aria-controls="hits"
          aria-activedescendant={shown.length > 0 ? `hit-${position}` : undefined}
          autocomplete="off"
          onInput={(event) => {
            setQuery(event.currentTarget.value);
            setChosen(undefined);
          }}
          onKeyDown={onKeyDown}
        />
        <ul id="hits" role="listbox" aria-label="Results" hidden={shown.length === 0}>
          {shown.map((hit, index) => (
            <li id={`hit-${index}`} role="option" aria-selected={index === position} onClick={() => open(hit)}>
              <span>{hit.name || `All ${hit.resource.plural}`}</span> <small>{describe(hit)}</small>
            </li>
          ))}
        </ul>
        <p class="muted" role="status">
          {query.trim() && `${count(found.length, "result")}${remaining > 0 ? " so far" : ""}. `}
          {gaps.length > 0 && `Not fully searched: ${gaps.join(", ")}.`}
        </p>
      </div>
    </Dialog>
  );
}
