import type { JSX } from "preact";

import { Entries, ObservedNote } from "../components/entries";
import { Empty, Failure, Pending } from "../components/states";
import { useParameter } from "../router";
import { useNamespace, useSession } from "../session";
import { Checkpoints } from "../timeline/checkpoints";
import { summarize } from "../timeline/entries";
import { useTimeline } from "../timeline/recorded";
import type { Entry } from "../types";

const FILTERS: Record<string, [string, (entry: Entry) => boolean]> = {
  "": ["Changes and Events", () => true],
  users: ["Changes by users", () => true],
  changes: ["All changes", (entry) => entry.change !== undefined],
  warnings: ["Warnings", (entry) => entry.event?.type === "Warning"],
};

const searchText = ({ resource, namespace, name, change, event }: Entry): string =>
  [resource, namespace, name, change?.user, change && summarize(change), event?.reason, event?.message]
    .join(" ")
    .toLowerCase();

export function Timeline(): JSX.Element {
  const { hasRecorder } = useSession();
  const [show, setShow] = useParameter("show");
  const [search, setSearch] = useParameter("q");
  const { entries, error, loadEarlier } = useTimeline(useNamespace(), show === "users");
  const shown = entries?.filter(
    (entry) => FILTERS[show]?.[1](entry) !== false && searchText(entry).includes(search.toLowerCase()),
  );
  return (
    <>
      <header class="title">
        <h1>Timeline</h1>
        <span class="actions">
          <select aria-label="Show" value={show} onChange={(event) => setShow(event.currentTarget.value)}>
            {Object.entries(FILTERS)
              .filter(([value]) => hasRecorder || value !== "users")
              .map(([value, [label]]) => (
                <option value={value}>{label}</option>
              ))}
          </select>
          <input
            type="search"
            aria-label="Search"
            placeholder="Search objects, users and text"
            value={search}
            onInput={(event) => setSearch(event.currentTarget.value)}
          />
        </span>
      </header>
      {!hasRecorder && <ObservedNote />}
      <Checkpoints />
      <Failure message={entries && error?.message} />
      <div class="card">
        {!shown ? (
          <Pending error={error} />
        ) : shown.length === 0 ? (
          <Empty title="Nothing recent matches" />
        ) : (
          <Entries entries={shown} />
        )}
        {loadEarlier && <button onClick={loadEarlier}>Earlier</button>}
      </div>
    </>
  );
}
