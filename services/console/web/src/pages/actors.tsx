import type { JSX } from "preact";
import { useMemo, useRef, useState } from "preact/hooks";

import { request, toError } from "../api";
import { Empty, Failure, Pending } from "../components/states";
import { count } from "../format";
import { useResult } from "../hooks";
import { href } from "../router";
import { useNamespace } from "../session";

const INTERVAL = 1000;
const MAX_UNREAD_SHOWN = 20;

interface Actor {
  name: string;
  mailboxDepth: number;
  handled: number;
  handlingSeconds: number;
  restarts: number;
}

interface Replica {
  service: string;
  name: string;
  unread?: string;
  sampledAt?: number;
  actors: Actor[];
}

interface Report {
  replicas: Replica[];
  crashRefusal?: string;
}

interface Row {
  replica: Replica;
  actor: Actor;
  rate?: number;
}

/** One row for each actor. It has a rate if the earlier report has it too, and its process has not restarted since. */
function toRows(report?: Report, earlier?: Report): Row[] {
  return (report?.replicas ?? []).flatMap((replica) => {
    const before = earlier?.replicas.find(({ service, name }) => service === replica.service && name === replica.name);
    const seconds = (replica.sampledAt ?? NaN) - (before?.sampledAt ?? NaN);
    return replica.actors.map((actor) => {
      const handled = actor.handled - (before?.actors.find(({ name }) => name === actor.name)?.handled ?? NaN);
      return { replica, actor, rate: handled >= 0 && seconds > 0 ? handled / seconds : undefined };
    });
  });
}

export function Actors({ service }: { service?: string }): JSX.Element {
  const ns = useNamespace();
  const { data, error } = useResult<Report>("/console/actors", INTERVAL);
  const [failure, setFailure] = useState("");
  const previous = useRef<Report | undefined>(undefined);
  const allRows = useMemo(() => {
    const rows = toRows(data, previous.current);
    previous.current = data;
    return rows;
  }, [data]);
  if (!data) return <Pending error={error} />;

  const crash = ({ replica, actor }: Row): void => {
    setFailure("");
    const path = href("/console/actors/crash", { service: replica.service, replica: replica.name, crash: actor.name });
    request(path, { method: "POST" }).catch((thrown: unknown) => setFailure(toError(thrown).message));
  };
  const replicas = data.replicas.filter((replica) => !service || replica.service === service);
  const rows = allRows.filter(({ replica }) => !service || replica.service === service);
  return (
    <div class="split">
      <nav class="side" aria-label="Services">
        <a href={href("/actors", { ns })} aria-current={service ? undefined : "page"}>
          All services
        </a>
        {[...new Set(data.replicas.map((replica) => replica.service))].map((name) => (
          <a
            key={name}
            href={href(`/actors/${encodeURIComponent(name)}`, { ns })}
            aria-current={name === service ? "page" : undefined}
          >
            {name} <Totals service={name} report={data} rows={allRows} />
          </a>
        ))}
      </nav>
      <div>
        <header class="title">
          <h1>{service ? `Actors of ${service}` : "Actors"}</h1>
          <span class="muted">
            Each actor owns a part of its service's state. If it crashes, its supervisor rebuilds it.
          </span>
        </header>
        <Failure message={error ? `These numbers are old: ${error.message}` : failure} />
        <Unread replicas={replicas.filter((replica) => replica.unread)} />
        {replicas.length === 0 && <Empty title="No replica of this service is known" />}
        {rows.length > 0 && <Table rows={rows} onCrash={data.crashRefusal ? undefined : crash} />}
        {data.crashRefusal && <small>Note: {data.crashRefusal}.</small>}
      </div>
    </div>
  );
}

function Totals({ service, report, rows }: { service: string; report: Report; rows: Row[] }): JSX.Element {
  const replicas = report.replicas.filter((replica) => replica.service === service);
  const unread = replicas.filter((replica) => replica.unread).length;
  const rate = rows.reduce((sum, row) => sum + (row.replica.service === service ? (row.rate ?? 0) : 0), 0);
  return (
    <span class="totals">{unread > 0 ? <span class="badge warn">{unread} unread</span> : `${rate.toFixed(0)}/s`}</span>
  );
}

function Unread({ replicas }: { replicas: Replica[] }): JSX.Element | null {
  if (replicas.length === 0) return null;
  return (
    <section class="card" aria-label="Unread replicas">
      <ul>
        {replicas.slice(0, MAX_UNREAD_SHOWN).map(({ service, name, unread }) => (
          <li key={`${service} ${name}`}>
            <span class="badge warn">Unread</span> {service} {name}: {unread}
          </li>
        ))}
        {replicas.length > MAX_UNREAD_SHOWN && <li>and {count(replicas.length - MAX_UNREAD_SHOWN, "other")}</li>}
      </ul>
    </section>
  );
}

function Table({ rows, onCrash }: { rows: Row[]; onCrash?: (row: Row) => void }): JSX.Element {
  return (
    <div class="card scroll" tabIndex={0}>
      <table class="rows actors">
        <thead>
          <tr>
            <th>Service</th>
            <th>Replica</th>
            <th>Actor</th>
            <th title="The messages that are waiting now">Mailbox</th>
            <th title="The messages handled per second, since the last refresh">Messages/s</th>
            <th title="The messages handled since the process started">Handled</th>
            <th title="The mean time of a handler, since the process started">Mean time</th>
            <th>Restarts</th>
            {onCrash && <th>Fault</th>}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <ActorRow
              key={`${row.replica.service}/${row.replica.name}/${row.actor.name}`}
              row={row}
              onCrash={onCrash}
            />
          ))}
        </tbody>
      </table>
    </div>
  );
}

function ActorRow({ row, onCrash }: { row: Row; onCrash?: (row: Row) => void }): JSX.Element {
  const { replica, actor, rate } = row;
  return (
    <tr>
      <td class="muted">{replica.service}</td>
      <td class="muted" title={replica.name}>
        {replica.name}
      </td>
      <td title={actor.name}>{actor.name}</td>
      <td>
        <span class={actor.mailboxDepth > 0 ? "badge warn" : "muted"}>{actor.mailboxDepth}</span>
      </td>
      <td>
        <span class={rate ? "badge info" : "muted"}>{rate?.toFixed(1) ?? "–"}</span>
      </td>
      <td>{actor.handled.toLocaleString("en")}</td>
      <td>{actor.handled > 0 ? `${((actor.handlingSeconds * 1e3) / actor.handled).toFixed(3)} ms` : "–"}</td>
      <td>
        <span class={actor.restarts > 0 ? "badge bad" : "muted"}>{actor.restarts}</span>
      </td>
      {onCrash && (
        <td>
          <button class="link" aria-label={`Crash ${actor.name} of ${replica.name}`} onClick={() => onCrash(row)}>
            Crash
          </button>
        </td>
      )}
    </tr>
  );
}
