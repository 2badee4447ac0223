import type { JSX } from "preact";
import { useMemo, useRef } from "preact/hooks";

import { Age, Card } from "../../components/bits";
import { Finding } from "../../components/finding";
import { Empty, Loading, Pending } from "../../components/states";
import { soonerAfterWrite, useModule, useResult } from "../../hooks";
import { href, useParameter } from "../../router";
import { apiPath, objectHref, qualified, scope } from "../../session";
import { eventTime } from "../../timeline/entries";
import type { KubeEvent, KubeObject, Pod, Relation, Report } from "../../types";
import { type List, useList } from "../../watch";
import { Actions } from "./actions";
import { Addresses } from "./addresses";
import { ConfigData } from "./config-data";
import { Devices } from "./devices";
import { Facts } from "./facts";
import { History } from "./history";
import { Logs } from "./logs";
import { NodePods } from "./node-pods";
import { escapeField, pathOf, podQuery, podsPath, type Target } from "./target";
import { Usage } from "./usage";
import { Yaml } from "./yaml";

/** For evidence that no watch announces, such as a log. */
const DIAGNOSIS_INTERVAL = 15_000;
const POLL_INTERVAL = 5000;
const MAX_EVENTS = 20;

export function ObjectPage({ target }: { target: Target }): JSX.Element {
  const { resource, namespace, name } = target;
  const list = useList(href(apiPath(resource, namespace), { fieldSelector: `metadata.name=${escapeField(name)}` }));
  // The user may have permission to get the object but not to list it.
  const single = useResult<KubeObject>(list.error?.code === 403 ? pathOf(target) : undefined, POLL_INTERVAL);
  const found = single.data ?? list.items?.[0];
  const object = useMemo(
    () =>
      found && {
        ...found,
        apiVersion: [resource.group, resource.version].filter(Boolean).join("/"),
        kind: resource.kind,
      },
    [found, resource],
  );
  const query = podQuery(target, object);
  const pods = useList<Pod>(podsPath("api/v1", target, query));
  const [tab] = useParameter("tab");
  // A shell keeps running while another tab of the page is shown.
  const hasTerminal = useRef(false);
  hasTerminal.current ||= tab === "terminal";
  const tabs = [
    ["", "Summary"],
    ["yaml", "YAML"],
    ...(query
      ? [
          ["logs", "Logs"],
          ["terminal", "Terminal"],
        ]
      : []),
    ["history", "History"],
  ];
  const content = (): JSX.Element | null => {
    if (tab === "history") return <History target={target} object={object} />;
    if (!object && !list.items) return <Pending error={list.error?.code === 403 ? single.error : list.error} />;
    if (!object) return <Empty title="This object does not exist">If it was deleted, its history shows by whom.</Empty>;
    if (tab === "yaml") return <Yaml target={target} object={object} />;
    if (["logs", "terminal"].includes(tab) && !pods.items) return <Pending error={pods.error} />;
    if (tab === "logs") return <Logs pods={pods.items ?? []} isWorkload={qualified(resource) !== "pods"} />;
    if (tab === "terminal") return null;
    return <Summary target={target} object={object} pods={pods} />;
  };
  return (
    <>
      <header class="title">
        <a href={href(`/resources/${qualified(resource)}`, { ns: namespace })}>{resource.kind}</a>
        <h1>{name}</h1>
        <span class="muted">
          {namespace && `in ${namespace}`}
          {object?.metadata.creationTimestamp && (
            <>
              {namespace && ", "}
              <Age time={object.metadata.creationTimestamp} /> old
            </>
          )}
        </span>
        {object?.metadata.deletionTimestamp && <span class="badge warn">Terminating</span>}
        {object && <Actions target={target} object={object} />}
      </header>
      <nav class="tabs" aria-label="Object">
        {tabs.map(([id, label]) => (
          <a
            key={id}
            href={objectHref(resource, namespace, name, { tab: id })}
            aria-current={id === tab ? "page" : undefined}
          >
            {label}
          </a>
        ))}
      </nav>
      {content()}
      {hasTerminal.current && pods.items && (
        <div key="terminal" class="streams" hidden={tab !== "terminal"}>
          <LazyTerminal pods={pods.items} />
        </div>
      )}
    </>
  );
}

function LazyTerminal(props: { pods: Pod[] }): JSX.Element {
  const module = useModule(() => import("./terminal"));
  return module ? <module.Terminal {...props} /> : <Loading />;
}

function Summary({ target, object, pods }: { target: Target; object: KubeObject; pods: List<Pod> }): JSX.Element {
  const { resource, namespace, name } = target;
  const fieldSelector = `involvedObject.kind=${resource.kind},involvedObject.name=${escapeField(name)}`;
  const events = useList<KubeEvent>(href(`/k8s/api/v1${scope(namespace)}/events`, { fieldSelector }));
  const trigger = useMemo(() => [object, pods.items, events.items], [object, pods.items, events.items]);
  const path = href("/console/why", { resource: qualified(resource), namespace, name });
  const { data, error } = useResult<{ report: Report; relations: Relation[] }>(
    path,
    soonerAfterWrite(DIAGNOSIS_INTERVAL),
    trigger,
  );
  const graph = useModule(() => import("./graph"));
  const labels = Object.entries(object.metadata.labels ?? {});
  return (
    <div class="summary">
      <div>
        <Card title="Diagnosis">{data ? <Findings report={data.report} /> : <Pending error={error} />}</Card>
        {qualified(resource) === "configmaps" && <ConfigData configMap={object} />}
        {qualified(resource) === "nodes" ? (
          <NodePods node={name} />
        ) : (
          <Card title="Related objects">
            {data && graph ? <graph.Graph relations={data.relations} target={target} /> : <Pending error={error} />}
          </Card>
        )}
      </div>
      <div>
        <Facts object={object} group={resource.group} />
        <Usage target={target} object={object} pods={pods.items ?? []} />
        {resource.kind === "Pod" && !resource.group && <Devices pod={object} />}
        {["", "networking.k8s.io"].includes(resource.group) && <Addresses object={object} />}
        <Card title="Events">
          <Events events={events} />
        </Card>
        {labels.length > 0 && (
          <Card title="Labels">
            <p class="affects">
              {labels.map(([key, value]) => (
                <span class="badge">{`${key}=${value}`}</span>
              ))}
            </p>
          </Card>
        )}
      </div>
    </div>
  );
}

const Findings = ({ report }: { report: Report }): JSX.Element => (
  <>
    <Finding diagnosis={report} showEvidence />
    {report.otherFaults.map((diagnosis) => (
      <Finding diagnosis={diagnosis} />
    ))}
    {report.warnings.map((diagnosis) => (
      <Finding diagnosis={diagnosis} isWarning />
    ))}
    {report.notChecked.length > 0 && <p class="muted">Not checked: {report.notChecked.join("; ")}</p>}
  </>
);

function Events({ events: { items, error } }: { events: List<KubeEvent> }): JSX.Element {
  if (!items) return <Pending error={error} />;
  if (items.length === 0) return <Empty title="No recent Events" />;
  const times = (event: KubeEvent): number => event.series?.count ?? event.count ?? 1;
  const newest = items.toReversed().sort((a, b) => eventTime(b).localeCompare(eventTime(a)));
  return (
    <ol class="events">
      {newest.slice(0, MAX_EVENTS).map((event) => (
        <li key={event.metadata.name}>
          <span class={`badge ${event.type === "Warning" ? "warn" : ""}`}>{event.reason}</span>{" "}
          <span class="muted">
            <Age time={eventTime(event)} /> ago{times(event) > 1 && `, ${times(event)} times`}
          </span>
          <p>{event.message}</p>
        </li>
      ))}
    </ol>
  );
}
