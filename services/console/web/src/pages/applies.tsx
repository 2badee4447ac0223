import type { JSX } from "preact";

import { Age } from "../components/bits";
import { Empty, Pending } from "../components/states";
import { href, useParameter } from "../router";
import { findResource, useNamespace, useSession } from "../session";
import { useTimeline } from "../timeline/recorded";
import type { Entry } from "../types";
import { Follow } from "./follow";

/** The changes of each trace, oldest first. The newest trace comes first. */
function byTrace(entries: Entry[]): Map<string, Entry[]> {
  const traces = new Map<string, Entry[]>();
  for (const entry of entries) {
    const id = entry.change?.traceId;
    // The API server allocates a Service's address in the name of its user.
    if (id && entry.resource !== "ipaddresses.networking.k8s.io") traces.set(id, [entry, ...(traces.get(id) ?? [])]);
  }
  return traces;
}

export function Applies({ id }: { id?: string }): JSX.Element {
  const [ns, { resources }] = [useNamespace(), useSession()];
  const [user, setUser] = useParameter("user");
  const { entries, error, loadEarlier } = useTimeline(ns, true);
  const all = [...byTrace(entries ?? [])];
  const users = new Set(all.map(([, [first]]) => first?.change?.user ?? ""));
  const applies = all.filter(([, [first]]) => !user || first?.change?.user === user);
  const selected = id || applies[0]?.[0];
  const title = (changes: Entry[]): string => {
    const [first] = changes;
    const kind = findResource(resources, first?.resource ?? "")?.kind ?? first?.resource;
    return `${kind} ${first?.name}${changes.length > 1 ? ` and ${changes.length - 1} more` : ""}`;
  };
  const changes = all.find(([trace]) => trace === selected)?.[1];
  return (
    <div class="split">
      <nav class="side" aria-label="Recent applies">
        <select aria-label="User" value={user} onChange={(event) => setUser(event.currentTarget.value)}>
          <option value="">All users</option>
          {[...users].map((name) => (
            <option key={name} value={name}>
              {name}
            </option>
          ))}
        </select>
        {applies.map(([trace, changes]) => (
          <a
            key={trace}
            href={href(`/applies/${trace}`, { ns, user })}
            aria-current={trace === selected ? "page" : undefined}
          >
            {title(changes)}
            <small>
              {changes[0]?.change?.action} by {changes[0]?.change?.user}, <Age time={changes[0]?.change?.time ?? ""} />{" "}
              ago
            </small>
          </a>
        ))}
        {loadEarlier && <button onClick={loadEarlier}>Earlier</button>}
      </nav>
      <div>
        {selected ? (
          <Follow key={selected} id={selected} title={changes ? title(changes) : "Trace"} />
        ) : entries ? (
          <Empty title="No applies yet">
            Run kubectl apply, or <a href={href("/apply", { ns })}>apply YAML here</a>, and watch it cross the cluster.
          </Empty>
        ) : (
          <Pending error={error} />
        )}
      </div>
    </div>
  );
}
