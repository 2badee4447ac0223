import type { JSX } from "preact";

import { Card } from "../../components/bits";
import type { KubeObject } from "../../types";

type Entry = string | { ip?: string; address?: string; type?: string };

/** The addresses and ranges of a Pod, Node, Service or ServiceCIDR, in every family. */
export function Addresses({ object: { kind, spec, status } }: { object: KubeObject }): JSX.Element | null {
  const loadBalancer = status?.loadBalancer as { ingress?: Entry[] } | undefined;
  const fields: Record<string, Record<string, unknown> | undefined> = {
    Pod: { Pod: status?.podIPs, Node: status?.hostIPs },
    Node: { Node: status?.addresses, Pods: spec?.podCIDRs },
    Service: { Cluster: spec?.clusterIPs, "Load balancer": loadBalancer?.ingress },
    ServiceCIDR: { Services: spec?.cidrs },
  };
  const rows = Object.entries(fields[kind ?? ""] ?? {})
    .map(([title, list]) => ({ title, texts: Array.isArray(list) ? (list as Entry[]).flatMap(text) : [] }))
    .filter(({ texts }) => texts.length > 0);
  if (rows.length === 0) return null;
  return (
    <Card title="Addresses">
      {rows.map(({ title, texts }) => (
        <p key={title}>
          <span class="muted">{title}</span> {texts.join(", ")}
        </p>
      ))}
    </Card>
  );
}

function text(entry: Entry): string[] {
  const found = typeof entry === "string" ? entry : (entry.ip ?? entry.address);
  return found && (typeof entry === "string" || entry.type !== "Hostname") ? [found] : [];
}
