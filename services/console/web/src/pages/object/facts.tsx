// The plain facts of the common kinds.

import type { ComponentChildren, JSX } from "preact";

import { Card, ObjectLink } from "../../components/bits";
import type { ContainerStatus, KubeObject } from "../../types";

interface Container {
  name: string;
  image?: string;
  ports?: { containerPort: number; protocol?: string }[];
  resources?: { requests?: object; limits?: object };
}

interface ServicePort {
  port: number;
  targetPort?: number | string;
  nodePort?: number;
  protocol?: string;
}

/** By the kind's name with its group: each fact's title and field. */
const FIELDS: Record<string, Record<string, string>> = {
  Pod: { Phase: "status.phase", "Service account": "spec.serviceAccountName", "QoS class": "status.qosClass" },
  "Deployment.apps": { Replicas: "spec.replicas", Ready: "status.readyReplicas", Strategy: "spec.strategy.type" },
  "StatefulSet.apps": { Replicas: "spec.replicas", Ready: "status.readyReplicas", Service: "spec.serviceName" },
  "ReplicaSet.apps": { Replicas: "spec.replicas", Ready: "status.readyReplicas" },
  "DaemonSet.apps": { Nodes: "status.desiredNumberScheduled", Ready: "status.numberReady" },
  "Job.batch": { Completions: "spec.completions", Succeeded: "status.succeeded", Failed: "status.failed" },
  "CronJob.batch": {
    Schedule: "spec.schedule",
    "Time zone": "spec.timeZone",
    Suspended: "spec.suspend",
    "Last run": "status.lastScheduleTime",
  },
  Service: { Type: "spec.type", Selector: "spec.selector", "External name": "spec.externalName" },
  PersistentVolumeClaim: {
    Phase: "status.phase",
    Capacity: "status.capacity.storage",
    Access: "spec.accessModes",
    Class: "spec.storageClassName",
    Volume: "spec.volumeName",
  },
  Node: {
    Kubelet: "status.nodeInfo.kubeletVersion",
    Runtime: "status.nodeInfo.containerRuntimeVersion",
    System: "status.nodeInfo.osImage",
    "Allocatable CPU": "status.allocatable.cpu",
    "Allocatable memory": "status.allocatable.memory",
    "Maximum of Pods": "status.allocatable.pods",
    Cordoned: "spec.unschedulable",
  },
};
const POD_SPECS = ["spec", "spec.template.spec", "spec.jobTemplate.spec.template.spec"];

const field = <T,>(object: unknown, path: string): T | undefined =>
  path.split(".").reduce((value, key) => (value as Record<string, unknown> | undefined)?.[key], object) as
    T | undefined;

function describe(value: unknown): string {
  if (Array.isArray(value)) return value.join(", ");
  if (typeof value !== "object") return String(value ?? "");
  return describe(Object.entries(value ?? {}).map(([key, item]) => `${key}=${String(item)}`));
}

function describeContainer({ image, ports = [], resources }: Container, status?: ContainerStatus): string {
  const [state, details] = Object.entries(status?.state ?? {})[0] ?? [];
  const parts = {
    State: details?.reason ?? state,
    Restarts: status?.restartCount || undefined,
    Ports: ports.map(({ containerPort, protocol }) => `${containerPort}/${protocol}`),
    Requests: resources?.requests,
    Limits: resources?.limits,
  };
  const lines = Object.entries(parts).map(([title, value]) => describe(value) && `${title}: ${describe(value)}`);
  return [image, ...lines].filter(Boolean).join("\n");
}

const describePort = ({ port, protocol, targetPort, nodePort }: ServicePort): string =>
  `${port}/${protocol} → ${targetPort}${nodePort ? `, node port ${nodePort}` : ""}`;

export function Facts({ object, group }: { object: KubeObject; group: string }): JSX.Element | null {
  const kind = group ? `${object.kind}.${group}` : (object.kind ?? "");
  const fields = FIELDS[kind];
  if (!fields) return null;
  const facts = Object.entries(fields).map(([title, path]): [string, ComponentChildren] => [
    title,
    describe(field(object, path)),
  ]);
  const node = kind === "Pod" && field<string>(object, "spec.nodeName");
  facts.push(["Node", node && <ObjectLink kind="nodes" namespace="" name={node} />]);
  facts.push(["Ports", kind === "Service" && field<ServicePort[]>(object, "spec.ports")?.map(describePort).join("\n")]);
  for (const [list, statuses] of [
    ["initContainers", "initContainerStatuses"],
    ["containers", "containerStatuses"],
  ]) {
    for (const container of POD_SPECS.flatMap((spec) => field<Container[]>(object, `${spec}.${list}`) ?? [])) {
      const status = field<ContainerStatus[]>(object, `status.${statuses}`)?.find((it) => it.name === container.name);
      const title = `${list === "containers" ? "Container" : "Init container"} ${container.name}`;
      facts.push([title, describeContainer(container, status)]);
    }
  }
  return (
    <Card title="Facts">
      <Definitions entries={facts.filter(([, value]) => value)} />
    </Card>
  );
}

export const Definitions = ({ entries }: { entries: [string, ComponentChildren][] }): JSX.Element => (
  <dl class="facts">
    {entries.map(([title, value]) => (
      <>
        <dt class="muted">{title}</dt>
        <dd>{value}</dd>
      </>
    ))}
  </dl>
);
