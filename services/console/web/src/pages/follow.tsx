// Plays one trace across the cluster's diagram, beside its waterfall.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { type Activity, Diagram } from "../cluster/diagram";
import type { Box } from "../cluster/wires";
import { Card } from "../components/bits";
import { Empty, Loading, Pending } from "../components/states";
import { count, duration, spanName } from "../format";
import { useNow, useResult } from "../hooks";
import { href, useParameter } from "../router";
import { scope, useNamespace } from "../session";
import type { Span } from "../types";
import { useTable } from "../watch";

const STEP_DELAY = 900;
/** A trace grows while its rollout runs, and a new one takes a moment to be recorded. */
const GROWTH_PERIOD = 60_000;
const ARRIVAL_PERIOD = 10_000;
/** In microseconds. Shorter waits are only in the waterfall. */
const MIN_LISTED_WAIT = 500_000;
const MAX_ROWS = 2000;
const MAX_INDENT = 12;
const USER = "enduser.id";
const OPERATION = "trireme.operation";
const NAMESPACE = "k8s.namespace.name";
const OBJECT = "k8s.object.name";
const INTENT = "trireme.intent";
const WAIT_MESSAGE = "trireme.wait.message";
const NODE_SERVICES = ["kubelet", "simulator", "proxy", "network", "local-path", "runtime"];

/** A wait on the critical path. */
interface Wait {
  id: string;
  reason: string;
  message: string;
  service: string;
  name: string;
  ongoing: boolean;
  endedBy?: { trace: string; change: string };
}

interface Response {
  path: Span[];
  waits: Wait[];
  /** What the total leaves out. */
  notes: string[];
  trace: { spans: Span[]; hidden: number; traceUrl?: string };
}

/** Names a span after its object instead of its workload. The spans of earlier releases already have such names. */
function titled(span: Span): Span {
  const { [OPERATION]: operation, [NAMESPACE]: namespace, [OBJECT]: name } = span.attributes ?? {};
  if (!operation || !name) return span;
  return { ...span, name: namespace ? `${operation} ${namespace}/${name}` : `${operation} ${name}` };
}

/** Orders every span after its parent, with its depth. */
function depthFirst(spans: Span[]): [Span, number][] {
  const ids = new Set(spans.map((span) => span.id));
  const children = new Map<string, Span[]>();
  for (const span of spans) {
    // The recorder does not have an operator's own spans, so its requests go below the write that it reacted to.
    const parent = [span.parent, span.attributes?.[INTENT]].find((id) => id !== undefined && ids.has(id)) ?? "";
    children.set(parent, [...(children.get(parent) ?? []), span]);
  }
  const visit = (parent: string, depth: number): [Span, number][] =>
    (children.get(parent) ?? []).flatMap((span) => [[span, depth], ...visit(span.id, depth + 1)]);
  return visit("", 0);
}

function boxOf(span: Pick<Span, "name" | "service">): Box {
  if (span.name === "bus.publish") return "bus";
  if (NODE_SERVICES.includes(span.service)) return "nodes";
  const boxes: Box[] = ["store", "scheduler", "controllers", "cloud-controller"];
  return boxes.find((box) => box === span.service) ?? "apiserver";
}

function activityOf(span: Span, spans: Span[], wait?: Wait): Activity | undefined {
  const parent = spans.find((other) => other.id === span.parent);
  if (!span.service) return wait && { to: boxOf(wait) };
  const pod = [span, parent].map((it) => /^(?:sync pod|schedule) (.*)/.exec(it?.name ?? "")?.[1]).find(Boolean);
  const isFromUser = !parent || (span.attributes?.[USER] && parent.service === "apiserver");
  return { from: isFromUser ? "user" : boxOf(parent), to: boxOf(span), pod };
}

function describe({ service, name, attributes }: Span, wait?: Wait): string {
  if (wait) {
    const end = wait.endedBy ? ` The wait ended after ${wait.endedBy.change}.` : "";
    return `${wait.name} ${wait.ongoing ? "is still waiting" : "waits"} (${wait.reason}): ${wait.message}.${end}`;
  }
  if (attributes?.webhook) return `The API server calls the webhook ${attributes.webhook}: ${attributes.result ?? ""}.`;
  const user = attributes?.[USER]?.replace("system:serviceaccount:kube-system:", "");
  if (user && attributes?.command) return `${user} runs ${name}.`;
  if (user) return `${user} sends ${spanName(name)} to the API server.`;
  if (name.startsWith("reconcile ")) return `A controller worker reconciles ${name.slice(10)}.`;
  if (name.startsWith("schedule ")) return `The scheduler chooses a node for ${name.slice(9)}.`;
  if (name.startsWith("sync pod ")) return `The kubelet syncs ${name.slice(9)}.`;
  if (name.startsWith("cri.")) return `The kubelet calls the container runtime: ${name.slice(4)}.`;
  return service ? `${service}: ${name}` : "No component has reported what happened in this time.";
}

/** The longest first. */
function Waits({ waits, spans }: { waits: Wait[]; spans: Span[] }): JSX.Element | null {
  const ns = useNamespace();
  const length = (wait: Wait): number => spans.find((span) => span.id === wait.id)?.duration ?? 0;
  const long = waits
    .filter((wait) => wait.ongoing || length(wait) >= MIN_LISTED_WAIT)
    .sort((a, b) => length(b) - length(a));
  if (long.length === 0) return null;
  return (
    <Card title="Waits">
      <ol class="events">
        {long.map((wait) => (
          <li key={wait.id}>
            <span class={`badge ${wait.ongoing ? "bad" : "warn"}`}>{wait.reason}</span> <b>{duration(length(wait))}</b>
            {wait.ongoing && " so far"} <span class="muted">{wait.name}</span>
            <p>
              {wait.message}
              {wait.endedBy && (
                <>
                  . It ended after{" "}
                  <a href={wait.endedBy.trace ? href(`/applies/${wait.endedBy.trace}`, { ns }) : undefined}>
                    {wait.endedBy.change}
                  </a>
                  .
                </>
              )}
            </p>
          </li>
        ))}
      </ol>
    </Card>
  );
}

export function Follow({ id, title }: { id: string; title: string }): JSX.Element {
  const [opened] = useState(Date.now());
  const elapsed = useNow() - opened;
  const { data, error } = useResult<Response>(
    `/console/trace?id=${encodeURIComponent(id)}`,
    elapsed < GROWTH_PERIOD ? 1500 : 30_000,
  );
  const ns = useNamespace();
  const pods = useTable(`/k8s/api/v1${scope(ns)}/pods`);
  const [view, setView] = useParameter("spans");
  const [step, setStep] = useState(0);
  const [isPlaying, setPlaying] = useState(!matchMedia("(prefers-reduced-motion: reduce)").matches);
  const rows = depthFirst((view === "all" ? data?.trace.spans.map(titled) : data?.path) ?? []).slice(0, MAX_ROWS);
  const hasNext = step + 1 < rows.length;
  useEffect(() => {
    const timer = isPlaying && hasNext ? setTimeout(() => setStep(step + 1), STEP_DELAY) : undefined;
    return () => clearTimeout(timer);
  }, [isPlaying, hasNext, step]);

  if (!data && error?.code !== 404) return <Pending error={error} />;
  if (!data && elapsed < ARRIVAL_PERIOD) return <Loading label="Waiting for the trace…" />;
  if (!data)
    return <Empty title="Trace not found">It was not sampled, it has expired, or you may not list its objects.</Empty>;
  const spans = rows.map(([span]) => span);
  const current = spans[Math.min(step, spans.length - 1)];
  const wait = data.waits.find((it) => it.id === current?.id);
  const begin = Math.min(...spans.map((span) => span.start));
  const total = Math.max(1, ...spans.map((span) => span.start + span.duration - begin));
  const { hidden, traceUrl } = data.trace;
  const go = (index: number, play = false): void => {
    setStep(index);
    setPlaying(play);
  };
  const isRunning = isPlaying && hasNext;
  return (
    <>
      <header class="title">
        <h1>{title}</h1>
        <span class="muted">
          {duration(total)}, {count(data.trace.spans.length, "span")}
          {hidden > 0 && `, and ${hidden} that you may not see`}
        </span>
        <span class="actions">
          <button disabled={step === 0} onClick={() => go(step - 1)}>
            Previous
          </button>
          <button class="primary" onClick={() => go(hasNext ? step : 0, !isRunning)}>
            {isRunning ? "Pause" : hasNext ? "Play" : "Replay"}
          </button>
          <button disabled={!hasNext} onClick={() => go(step + 1)}>
            Next
          </button>
          {traceUrl?.startsWith("http") && (
            <a class="button" href={traceUrl} target="_blank" rel="noreferrer">
              Open in Jaeger
            </a>
          )}
        </span>
      </header>
      <p class="narration" aria-live={isRunning ? "off" : "polite"}>
        <b>
          Step {Math.min(step + 1, spans.length)} of {spans.length}
        </b>
        {current && describe(current, wait)}{" "}
        {wait?.endedBy?.trace && <a href={href(`/applies/${wait.endedBy.trace}`, { ns })}>Show that change</a>}
      </p>
      {data.notes.map((note) => (
        <p key={note} class="muted">
          Note: {note}.
        </p>
      ))}
      <Waits waits={data.waits} spans={data.path} />
      <div class="follow">
        <Card title="Cluster">
          <Diagram
            user={spans[0]?.attributes?.[USER] ?? ""}
            pods={pods}
            activity={current && activityOf(current, spans, wait)}
          />
        </Card>
        <Card
          title={view === "all" ? "All spans" : "Critical path"}
          aside={
            <button class="link" onClick={() => setView(view === "all" ? "" : "all")}>
              {view === "all" ? "Show the critical path" : "Show all spans"}
            </button>
          }
        >
          <ol class="waterfall">
            {rows.map(([span, depth], index) => (
              <li key={span.id} class={`${span.service || "wait"} ${span.error === undefined ? "" : "failed"}`}>
                <button
                  aria-current={span === current ? "step" : undefined}
                  title={`${span.service} ${span.name}`}
                  onClick={() => go(index)}
                >
                  <span style={{ paddingLeft: `${Math.min(depth, MAX_INDENT) * 5}px` }}>{spanName(span.name)}</span>
                  <span class="muted">{duration(span.duration)}</span>
                  <span class="track">
                    <i
                      style={{
                        marginLeft: `${((span.start - begin) / total) * 100}%`,
                        width: `${(span.duration / total) * 100}%`,
                      }}
                    />
                  </span>
                </button>
                {span.error && <p class="failure">{span.error}</p>}
                {span.attributes?.[WAIT_MESSAGE] && <p class="detail">{span.attributes[WAIT_MESSAGE]}</p>}
              </li>
            ))}
          </ol>
          <p class="legend">
            {[...new Set(spans.map((span) => span.service))].map((service) => (
              <span class={service || "wait"}>
                <i /> {service || "waiting or unexplained"}
              </span>
            ))}
          </p>
        </Card>
      </div>
    </>
  );
}
