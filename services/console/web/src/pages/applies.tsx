import type { JSX } from "preact";

import { Age } from "../components/bits";
import { Empty, Pending } from "../components/states";
import { href, useParameter } from "../router";
import { findResource, useNamespace, useSession } from "../session";
import { byTrace, summarizeApply } from "../timeline/applies";
import { useTimeline } from "../timeline/recorded";
import { Follow } from "./follow";

export function Applies({ id }: { id?: string }): JSX.Element {
  const [ns, { resources }] = [useNamespace(), useSession()];
  const [user, setUser] = useParameter("user");
  const { entries, error, loadEarlier } = useTimeline(ns, true);
  const all = [...byTrace(entries ?? [])];
  const users = new Set(all.map(([, [first]]) => first?.change?.user ?? ""));
  const applies = all.filter(([, [first]]) => !user || first?.change?.user === user);
  const selected = id || applies[0]?.[0];
  const kindOf = (resource: string): string => findResource(resources, resource)?.kind ?? resource;
  const changes = all.find(([trace]) => trace === selected)?.[1];
  const current = changes && summarizeApply(changes, kindOf);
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
        {applies.map(([trace, changes]) => {
          const { title, action, place } = summarizeApply(changes, kindOf);
          return (
            <a
              key={trace}
              href={href(`/applies/${trace}`, { ns, user })}
              aria-current={trace === selected ? "page" : undefined}
            >
              {title}
              <small>{action + place}</small>
              <small>
                by {changes[0]?.change?.user}, <Age time={changes[0]?.change?.time ?? ""} /> ago
              </small>
            </a>
          );
        })}
        {loadEarlier && <button onClick={loadEarlier}>Earlier</button>}
      </nav>
      <div>
        {selected ? (
          <Follow key={selected} id={selected} title={current ? current.title + current.place : "Trace"} />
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
