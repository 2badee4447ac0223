import type { JSX } from "preact";
import { useMemo } from "preact/hooks";

import { Empty, Pending } from "../components/states";
import { count, tone } from "../format";
import { useNow } from "../hooks";
import { href } from "../router";
import type { Node, Pod, Row } from "../types";
import { type List, useList } from "../watch";
import { isReady, nextEviction } from "./model";

/** More would not fit on a screen. Those with a problem come first. */
const MAX_NODES = 48;
const MAX_PODS = 60;
const UNSCHEDULED = "<none>";
const POOL_LABEL = "trireme.dev/node-pool";
const DRAINING_TAINT = "trireme.dev/draining";

interface Dot {
  name: string;
  namespace: string;
  status: string;
  tone: string;
}

function byNode({ items = [], columns }: List<Row>): Map<string, Dot[]> {
  const [node, status, ready] = ["Node", "Status", "Ready"].map((name) => columns.findIndex((it) => it.name === name));
  const groups = new Map<string, Dot[]>();
  for (const { cells, metadata } of items) {
    const cell = (index = -1): string => String(cells[index]);
    const [readyCount, total] = cell(ready).split("/");
    const text = cell(status) === "Running" && readyCount !== total ? "Not ready" : cell(status);
    const dots = groups.get(cell(node)) ?? [];
    dots.push({ name: metadata.name, namespace: metadata.namespace ?? "", status: text, tone: tone(text) });
    groups.set(cell(node), dots);
  }
  groups.forEach((dots) => dots.sort((a, b) => Number(a.tone === "good") - Number(b.tone === "good")));
  return groups;
}

/** `activePod` is `NAMESPACE/NAME`. */
export function Nodes({ pods, activePod }: { pods: List<Row>; activePod?: string }): JSX.Element {
  const nodes = useList<Node>("/k8s/api/v1/nodes");
  const groups = useMemo(() => byNode(pods), [pods]);
  if (!nodes.items && !pods.items) return <Pending error={pods.error} />;
  const known = new Map(nodes.items?.map((node) => [node.metadata.name, node]));
  const rank = (name: string): string => {
    const node = known.get(name);
    return `${node && !isReady(node) ? 0 : name === UNSCHEDULED ? 2 : 1} ${name}`;
  };
  const names = [...new Set([...known.keys(), ...groups.keys()])];
  names.sort((a, b) => rank(a).localeCompare(rank(b), "en", { numeric: true }));
  if (names.length === 0) return <Empty title="No nodes or Pods" />;
  return (
    <ul class="nodes">
      {names.slice(0, MAX_NODES).map((name) => (
        <NodeCard key={name} name={name} node={known.get(name)} dots={groups.get(name) ?? []} activePod={activePod} />
      ))}
      {names.length > MAX_NODES && (
        <li>
          <a href="/resources/nodes">{count(names.length - MAX_NODES, "more node")}</a>
        </li>
      )}
    </ul>
  );
}

function NodeCard(props: { name: string; node?: Node; dots: Dot[]; activePod?: string }): JSX.Element {
  const { name, node, dots } = props;
  const pool = node?.metadata.labels?.[POOL_LABEL];
  const isLost = node && !isReady(node);
  const isActive = (dot: Dot): boolean => `${dot.namespace}/${dot.name}` === props.activePod;
  return (
    <li class={isLost ? "lost" : dots.some(isActive) ? "active" : ""}>
      <header>
        {node ? (
          <a href={`/resources/nodes/${name}`}>{name}</a>
        ) : (
          <b>{name === UNSCHEDULED ? "Not scheduled" : name}</b>
        )}
        {isLost && <span class="badge bad">Not ready</span>}
        {node?.spec?.unschedulable && <span class="badge warn">Cordoned</span>}
        {node?.spec?.taints?.some((it) => it.key === DRAINING_TAINT) && <span class="badge warn">Draining</span>}
        {pool && (
          <a class="badge" href={`/resources/nodepools.nodes.trireme.dev/${pool}`} title="Node pool">
            {pool}
          </a>
        )}
        <span class="muted">{count(dots.length, "Pod")}</span>
      </header>
      {isLost && <Countdown node={node} />}
      <div class="pods">
        {dots.slice(0, MAX_PODS).map((dot) => (
          <a
            key={`${dot.namespace}/${dot.name}`}
            class={`pod ${dot.tone} ${isActive(dot) ? "active" : ""}`}
            href={href(`/resources/pods/${dot.name}`, { ns: dot.namespace })}
            title={`${dot.namespace}/${dot.name}: ${dot.status}`}
            aria-label={`Pod ${dot.namespace}/${dot.name}: ${dot.status}`}
          >
            {dots.length <= 8 && dot.name}
          </a>
        ))}
      </div>
    </li>
  );
}

function Countdown({ node }: { node: Node }): JSX.Element | null {
  const pods = useList<Pod>(href("/k8s/api/v1/pods", { fieldSelector: `spec.nodeName=${node.metadata.name}` }));
  const [now, at] = [useNow(), nextEviction(node, pods.items ?? [])];
  if (at === undefined) return null;
  const seconds = Math.ceil((at - now) / 1000);
  const clock = `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, "0")}`;
  return <p class="countdown">{seconds > 0 ? `Eviction in ${clock}` : "Eviction is due"}</p>;
}
