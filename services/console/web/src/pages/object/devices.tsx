import type { JSX } from "preact";

import { Card, ObjectLink } from "../../components/bits";
import { useResult } from "../../hooks";
import { scope } from "../../session";
import type { KubeObject, ResourceClaim } from "../../types";

const INTERVAL = 5000;

interface Entry {
  name: string;
  resourceClaimName?: string;
}

/** A Pod's ResourceClaims, with their allocated devices. */
export function Devices({ pod }: { pod: KubeObject }): JSX.Element | null {
  const statuses = (pod.status?.resourceClaimStatuses ?? []) as Entry[];
  const extended = pod.status?.extendedResourceClaimStatus as Partial<Entry> | undefined;
  const entries = [
    ...((pod.spec?.resourceClaims ?? []) as Entry[]).map((it) => statuses.find(({ name }) => name === it.name) ?? it),
    ...(extended ? [{ ...extended, name: "extended resources" }] : []),
  ];
  if (entries.length === 0) return null;
  return (
    <Card title="Devices">
      <ol class="events">
        {entries.map(({ name, resourceClaimName }) => (
          <li key={name}>
            <span class="badge">{name}</span>{" "}
            {resourceClaimName ? (
              <Claim pod={pod} name={resourceClaimName} />
            ) : (
              <span class="muted">No claim has been created</span>
            )}
          </li>
        ))}
      </ol>
    </Card>
  );
}

function Claim({ pod, name }: { pod: KubeObject; name: string }): JSX.Element {
  const namespace = pod.metadata.namespace ?? "";
  const path = `/k8s/apis/resource.k8s.io/v1${scope(namespace)}/resourceclaims/${encodeURIComponent(name)}`;
  const { data, error } = useResult<ResourceClaim>(path, INTERVAL, pod.metadata.resourceVersion);
  const allocation = data?.status?.allocation;
  return (
    <>
      <ObjectLink kind="ResourceClaim" namespace={namespace} name={name} />
      {allocation?.devices?.results?.map(({ request, driver, pool, device }) => (
        <p>
          {request}: <b>{device}</b> <span class="muted">{`of ${driver}, in the pool ${pool}`}</span>
        </p>
      ))}
      {!allocation && (data ?? error) && <p class="muted">{error?.message ?? "Not allocated"}</p>}
    </>
  );
}
