import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { Card } from "../../components/bits";
import { Empty, Pending } from "../../components/states";
import { quantity } from "../../format";
import { useResult } from "../../hooks";
import type { KubeObject, Pod } from "../../types";
import { type Bound, boundOf } from "./bounds";
import { podQuery, podsPath, type Target } from "./target";

const API = "apis/metrics.k8s.io/v1beta1";
/** The metrics server keeps only its latest sample, so a chart starts when the page opens. */
const INTERVAL = 15_000;
const MAX_SAMPLES = 40;

interface Metrics {
  usage?: { cpu: string; memory: string };
  containers?: Metrics[];
  items?: Metrics[];
}

const usages = ({ usage, containers, items }: Metrics): { cpu: string; memory: string }[] =>
  usage ? [usage] : (containers ?? items ?? []).flatMap(usages);

/** The CPU and memory of a node, or of an object's Pods. */
export function Usage({
  target,
  object,
  pods,
}: {
  target: Target;
  object: KubeObject;
  pods: Pod[];
}): JSX.Element | null {
  const isNode = target.resource.kind === "Node" && !target.resource.group;
  const path = isNode ? `/k8s/${API}/nodes/${target.name}` : podsPath(API, target, podQuery(target, object));
  const { data, error } = useResult<Metrics>(path, INTERVAL);
  const [samples, setSamples] = useState<{ cpu: number; memory: number }[]>([]);
  useEffect(() => {
    const all = data ? usages(data) : [];
    const sum = (name: "cpu" | "memory"): number => all.reduce((total, usage) => total + quantity(usage[name]), 0);
    if (all.length > 0)
      setSamples((previous) => [...previous, { cpu: sum("cpu"), memory: sum("memory") }].slice(-MAX_SAMPLES));
  }, [data]);
  if (!path) return null;
  const bound = (name: string, factor: number): Bound | undefined => {
    const found = boundOf(name, isNode ? object : undefined, pods);
    return found && { ...found, value: found.value * factor };
  };
  return (
    <Card title="CPU and memory" aside={<small>up to 10 minutes</small>}>
      {samples.length > 0 ? (
        <div class="usage">
          <Chart
            label="CPU"
            unit="millicores"
            values={samples.map((sample) => sample.cpu * 1000)}
            bound={bound("cpu", 1000)}
          />
          <Chart
            label="Memory"
            unit="MiB"
            values={samples.map((sample) => sample.memory / 2 ** 20)}
            bound={bound("memory", 2 ** -20)}
          />
        </div>
      ) : data || error?.code === 404 ? (
        <Empty title="No samples yet">
          {data ? "A running Pod has them after about a minute." : "They need a metrics server."}
        </Empty>
      ) : (
        <Pending error={error} />
      )}
    </Card>
  );
}

/** It fills from the right, as samples arrive. */
function Chart(props: { label: string; unit: string; values: number[]; bound?: Bound }): JSX.Element {
  const { label, unit, values, bound } = props;
  const latest = values.at(-1) ?? 0;
  const top = Math.max(1, bound?.value ?? 0, ...values) * 1.1;
  const y = (value: number): number => 40 - (value / top) * 40;
  const left = 100 - (values.length / MAX_SAMPLES) * 100;
  const points = [values[0] ?? 0, ...values]
    .map((value, index) => `${left + (index / MAX_SAMPLES) * 100},${y(value)}`)
    .join(" ");
  const round = (value: number): string => value.toFixed(value < 10 ? 1 : 0);
  return (
    <figure>
      <figcaption>
        <span class="muted">{label}</span> <b>{round(latest)}</b> {unit}
      </figcaption>
      <svg viewBox="0 0 100 40" preserveAspectRatio="none" aria-hidden="true">
        {bound && <line x2={100} y1={y(bound.value)} y2={y(bound.value)} />}
        <polygon points={`${left},40 ${points} 100,40`} />
        <polyline points={points} />
      </svg>
      <small>
        {bound ? `${bound.label}: ${round(bound.value)}` : `Peak: ${round(Math.max(...values))}`} {unit}
      </small>
    </figure>
  );
}
