// The architecture, drawn from the running cluster.

import type { ComponentChildren, JSX } from "preact";

import type { ApiError } from "../api";
import { count } from "../format";
import { useNow, useResult } from "../hooks";
import { useSession } from "../session";
import type { Condition, KubeObject, Lease, Row } from "../types";
import { type List, useList } from "../watch";
import { apiServers, type Instance, instances, isTriremeLease, type Member, shards } from "./model";
import { Nodes } from "./nodes";
import { type Box, Wires } from "./wires";

const WORKERS = "trireme-controllers";
const CLOUD_CONTROLLER = ["trireme-cloud-controller-0", "cloud-controller-manager"] as const;
const MEMBERS = "trireme.dev/members";
const COLOURS = 8;
/** A ComponentStatus cannot be watched. */
const STORE_POLL_INTERVAL = 3000;

/** The step of a trace that is playing. */
export interface Activity {
  from?: Box;
  to: Box;
  pod?: string;
}

export function Diagram({ user, pods, activity }: { user: string; pods: List<Row>; activity?: Activity }): JSX.Element {
  const leases = useList<Lease>("/k8s/apis/coordination.k8s.io/v1/namespaces/kube-system/leases");
  const store = useResult<KubeObject>("/k8s/api/v1/componentstatuses/etcd-0", STORE_POLL_INTERVAL);
  const [all, now] = [leases.isComplete ? leases.items : undefined, useNow()];
  const annotations = store.data && (store.data.metadata.annotations ?? {});
  const bus = annotations?.["trireme.dev/bus"];
  // Another vendor's cluster has neither Trireme's recorder, nor its annotations, nor its Leases.
  const isForeign = !useSession().hasRecorder && !annotations?.[MEMBERS] && !all?.some(isTriremeLease);
  // A managed control plane may run without a Lease that its users can see.
  const absent = isForeign ? "It holds no Lease here" : "Not running";
  const hasCloud = !isForeign || (all && instances(all, ...CLOUD_CONTROLLER, now).length > 0);
  const box = (name: Box, title: string, content: ComponentChildren, error?: ApiError): JSX.Element => (
    <section data-box={name} class={`box ${activity?.to === name ? "active" : ""}`} aria-label={title}>
      <h3>{title}</h3>
      {content || <p class="muted">{!error ? "…" : error.code === 403 ? "Not visible to you" : "Unavailable"}</p>}
    </section>
  );
  const elected = (group: string, upstream: string): JSX.Element | undefined =>
    all && <Instances list={instances(all, group, upstream, now)} absent={absent} />;
  return (
    <div class="diagram">
      <Wires from={activity?.from} to={activity?.to} key={`${isForeign} ${hasCloud} ${!store.data}`} />
      <div class="column">
        {isForeign ? (
          store.data && box("store", "etcd", <Etcd status={store.data} />)
        ) : (
          <>
            {box("store", "Raft store", annotations && <Store json={annotations[MEMBERS]} />, store.error)}
            {box("bus", "Event bus", annotations && <Bus state={bus} />, store.error)}
          </>
        )}
      </div>
      <div class="column middle">
        {box("user", "User", <p>{user}</p>)}
        {box(
          "apiserver",
          "API servers",
          all && <Instances list={apiServers(all, now)} absent={absent} />,
          leases.error,
        )}
      </div>
      <div class="column">
        {box("scheduler", "Scheduler", elected("trireme-scheduler-0", "kube-scheduler"), leases.error)}
        {box(
          "controllers",
          isForeign ? "Controller manager" : "Controller workers",
          all && <Workers leases={all} now={now} absent={absent} />,
          leases.error,
        )}
        {hasCloud && box("cloud-controller", "Cloud controller", elected(...CLOUD_CONTROLLER), leases.error)}
      </div>
      {box("nodes", "Nodes", <Nodes pods={pods} activePod={activity?.pod} />)}
    </div>
  );
}

const Line = (props: { tone: string; name: string; note?: string }): JSX.Element => (
  <li>
    <i class={`dot ${props.tone}`} />
    <span title={props.name}>{props.name}</span>
    <span class="muted">{props.note}</span>
  </li>
);

function Instances({ list, absent }: { list: Instance[]; absent: string }): JSX.Element {
  if (list.length === 0) return <p class="muted">{absent}</p>;
  const hasLeader = list.some((instance) => instance.isLeader);
  const role = ({ isLive, isLeader }: Instance): string =>
    !isLive ? "down" : !hasLeader ? "" : isLeader ? "leader" : "standby";
  return (
    <ul class="instances">
      {list.map((instance) => (
        <Line key={instance.id} tone={instance.isLive ? "good" : "bad"} name={instance.name} note={role(instance)} />
      ))}
    </ul>
  );
}

function Store({ json = "[]" }: { json?: string }): JSX.Element {
  const members = (JSON.parse(json) as Member[]).sort((a, b) => a.name.localeCompare(b.name));
  if (members.length === 0) return <p class="muted">No member is known</p>;
  const voters = members.filter((member) => member.role !== "learner");
  const [up, needed] = [voters.filter((member) => member.reachable).length, Math.floor(voters.length / 2) + 1];
  return (
    <>
      <ul class="instances">
        {members.map(({ name, role, reachable }) => (
          <Line key={name} tone={reachable ? "good" : "bad"} name={name} note={reachable ? role : "down"} />
        ))}
      </ul>
      <p class={up >= needed ? "muted" : "countdown"}>
        {up >= needed ? "Quorum" : "No quorum"}: {up} of {voters.length}
      </p>
    </>
  );
}

function Etcd({ status }: { status: KubeObject & { conditions?: Condition[] } }): JSX.Element {
  const isHealthy = status.conditions?.some((it) => it.type === "Healthy" && it.status === "True");
  return (
    <ul class="instances">
      <Line tone={isHealthy ? "good" : "bad"} name={status.metadata.name} note={isHealthy ? "healthy" : "unhealthy"} />
    </ul>
  );
}

function Bus({ state = "none" }: { state?: string }): JSX.Element {
  if (state === "none") return <p class="muted">None: API servers watch the store</p>;
  return (
    <ul class="instances">
      <Line tone={state === "connected" ? "good" : "bad"} name="NATS" note={state} />
    </ul>
  );
}

function Workers({ leases, now, absent }: { leases: Lease[]; now: number; absent: string }): JSX.Element {
  const [workers, holders] = [instances(leases, WORKERS, "kube-controller-manager", now), shards(leases, WORKERS)];
  if (workers.length === 0 || holders.length === 0) return <Instances list={workers} absent={absent} />;
  const colours = new Map(workers.map(({ id, isLive }, index) => [id, isLive ? `worker-${index % COLOURS}` : "bad"]));
  const share = ({ id, isLive }: Instance): string =>
    isLive ? count(holders.filter((it) => it === id).length, "shard") : "down";
  return (
    <>
      <ul class="instances">
        {workers.map((worker) => (
          <Line key={worker.id} tone={colours.get(worker.id) ?? ""} name={worker.name} note={share(worker)} />
        ))}
      </ul>
      <div class="shards" role="img" aria-label={`${count(holders.length, "shard")}, each in its worker's colour`}>
        {holders.map((holder, index) => (
          <i key={`${index} ${holder}`} class={colours.get(holder)} />
        ))}
      </div>
    </>
  );
}
