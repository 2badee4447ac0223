import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";

import { cellText, sortRows } from "../cells";
import { Cell } from "../components/cell";
import { Empty, Pending } from "../components/states";
import { count } from "../format";
import { href, useParameter } from "../router";
import { apiPath, COMMON_KINDS, findResource, objectHref, qualified, useNamespace, useSession } from "../session";
import type { Resource, Row } from "../types";
import { useTable } from "../watch";

/** Only the rows near the viewport exist. The height is also in the style sheet. */
const ROW_HEIGHT = 34;
const WINDOW = 100;
/** Not "Name", which a custom resource may have as a column of its own. */
const BY_NAME = "metadata.name";

export const Resources = ({ resource }: { resource: Resource }): JSX.Element => (
  <div class="split">
    <Kinds current={resource} />
    <Listing key={qualified(resource)} resource={resource} />
  </div>
);

function Kinds({ current }: { current: Resource }): JSX.Element {
  const [ns, { resources }] = [useNamespace(), useSession()];
  const [filter, setFilter] = useState("");
  const groups = new Map(
    Object.entries(COMMON_KINDS).map(([title, kinds]) => [
      title,
      kinds.flatMap((kind) => findResource(resources, kind) ?? []),
    ]),
  );
  const common = [...groups.values()].flat();
  const isBuiltIn = ({ group }: Resource): boolean => !group.includes(".") || group.endsWith(".k8s.io");
  for (const resource of resources
    .filter((it) => !common.includes(it))
    .sort((a, b) => Number(isBuiltIn(a)) - Number(isBuiltIn(b)))) {
    groups.set(resource.group || "core", [...(groups.get(resource.group || "core") ?? []), resource]);
  }
  const matches = (resource: Resource): boolean =>
    [resource.kind, qualified(resource), ...resource.shortNames].join(" ").toLowerCase().includes(filter.toLowerCase());
  return (
    <nav class="side" aria-label="Kinds">
      <input
        type="search"
        aria-label="Find a kind"
        placeholder="Find a kind"
        onInput={(event) => setFilter(event.currentTarget.value)}
      />
      {[...groups].map(
        ([title, members]) =>
          members.some(matches) && (
            <div key={title}>
              <h2>{title}</h2>
              {members.filter(matches).map((resource) => (
                <a
                  href={href(`/resources/${qualified(resource)}`, { ns })}
                  aria-current={resource === current ? "page" : undefined}
                >
                  {resource.kind}
                </a>
              ))}
            </div>
          ),
      )}
    </nav>
  );
}

function searchText({ cells, metadata }: Row): string {
  const labels = Object.entries(metadata.labels ?? {}).map(([key, value]) => `${key}=${value}`);
  return [metadata.namespace, metadata.name, ...cells.map(cellText), ...labels].join(" ").toLowerCase();
}

function Listing({ resource }: { resource: Resource }): JSX.Element {
  const namespace = useNamespace();
  const { items, columns, isComplete, error } = useTable(apiPath(resource, namespace));
  const [search, setSearch] = useParameter("q");
  const [wide, setWide] = useParameter("wide");
  const [chosenOrder, setOrder] = useParameter("sort");
  const order = chosenOrder || (resource.kind === "Event" ? "Last Seen" : BY_NAME);
  const [scrolled, setScrolled] = useState(0);
  const rows = useMemo(() => {
    const words = search.toLowerCase().split(" ").filter(Boolean);
    const found = items?.filter((row) => words.every((word) => searchText(row).includes(word)));
    const sorted = found && sortRows(found, columns, order.replace(/^-/, ""));
    return order.startsWith("-") ? sorted?.reverse() : sorted;
  }, [items, columns, search, order]);
  const shown = [...columns.entries()].filter(([, it]) => it.format !== "name" && (wide || it.priority === 0));
  const heading = (label: string, key = label): JSX.Element => (
    <th aria-sort={order === key ? "ascending" : order === `-${key}` ? "descending" : undefined}>
      <button onClick={() => setOrder(order === key ? `-${key}` : key)}>{label}</button>
    </th>
  );
  const hasNamespaces = resource.namespaced && !namespace;
  const first = Math.max(0, Math.min(scrolled, rows?.length ?? 0) - WINDOW / 4);
  const spacer = (rows: number): JSX.Element | false =>
    rows > 0 && <tr aria-hidden="true" style={{ height: `${rows * ROW_HEIGHT}px` }} />;
  return (
    <div class="listing">
      <header class="title">
        <h1>{resource.kind}</h1>
        <span class="muted">{rows && `${count(rows.length, "object")}${isComplete ? "" : " so far"}`}</span>
        <span class="actions">
          <label>
            <input type="checkbox" checked={wide !== ""} onChange={() => setWide(wide ? "" : "1")} /> All columns
          </label>
          <input
            type="search"
            aria-label="Search"
            placeholder="Search names, cells and labels"
            value={search}
            onInput={(event) => setSearch(event.currentTarget.value)}
          />
        </span>
      </header>
      <div
        class="card scroll"
        tabIndex={0}
        onScroll={(event) => setScrolled(Math.floor(event.currentTarget.scrollTop / ROW_HEIGHT))}
      >
        {!rows ? (
          <Pending error={error} />
        ) : rows.length === 0 ? (
          <Empty title={search ? "Nothing matches the search" : `No ${resource.plural}`}>
            {resource.namespaced && `In ${namespace ? `the namespace ${namespace}` : "any namespace"}.`}
          </Empty>
        ) : (
          <table class={resource.kind === "Event" ? "rows messages" : "rows"}>
            <thead>
              <tr>
                {hasNamespaces && <th>Namespace</th>}
                {heading("Name", BY_NAME)}
                {shown.map(([, column]) => heading(column.name))}
              </tr>
            </thead>
            <tbody>
              {spacer(first)}
              {rows.slice(first, first + WINDOW).map((row) => (
                <tr key={`${row.metadata.namespace}/${row.metadata.name}`}>
                  {hasNamespaces && <td class="muted">{row.metadata.namespace}</td>}
                  <td>
                    <a href={objectHref(resource, row.metadata.namespace ?? "", row.metadata.name)}>
                      {row.metadata.name}
                    </a>
                  </td>
                  {shown.map(([index, column]) => (
                    <td>
                      <Cell column={column} row={row} index={index} />
                    </td>
                  ))}
                </tr>
              ))}
              {spacer(rows.length - first - WINDOW)}
            </tbody>
          </table>
        )}
      </div>
    </div>
  );
}
