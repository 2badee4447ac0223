import type { JSX } from "preact";
import { useMemo } from "preact/hooks";

import { Diagram } from "../cluster/diagram";
import { Card, ObjectLink } from "../components/bits";
import { Finding } from "../components/finding";
import { Pending } from "../components/states";
import { count } from "../format";
import { useResult } from "../hooks";
import { href } from "../router";
import { scope, useNamespace, useSession } from "../session";
import type { Scan } from "../types";
import { useTable } from "../watch";

/** Faults that change no Pod are found within this time. */
// A scan reads logs, and the audit log records each of those requests.
const SCAN_INTERVAL = 60_000;
const MAX_FINDINGS = 20;
const MAX_AFFECTED = 5;

export function Overview(): JSX.Element {
  const namespace = useNamespace();
  const pods = useTable(`/k8s/api/v1${scope(namespace)}/pods`);
  // A scan reads much more, so the diagram goes first.
  const path = pods.items || pods.error ? href("/console/scan", { namespace }) : undefined;
  const { data: scan, error } = useResult<Scan>(path, SCAN_INTERVAL, pods.items);
  const findings = useMemo(() => scan?.findings.slice(0, MAX_FINDINGS), [scan]);
  const gaps = scan?.notChecked ?? [];
  const summary = scan && `${count(scan.findings.length, "problem")} in ${count(scan.objects, "object")}`;
  return (
    <div class="overview">
      <h1 class="hidden">Overview</h1>
      <Card title="Problems" aside={<span class="muted">{summary}</span>}>
        {!findings && <Pending error={error} />}
        {findings?.length === 0 && (
          <article class={`finding ${gaps.length > 0 ? "warn" : "good"}`}>
            <h3>No fault found{gaps.length > 0 && " in what could be checked"}</h3>
            {gaps.length === 0 && (
              <p>The scan covered the workloads, Services and volumes in {namespace || "the cluster"}.</p>
            )}
          </article>
        )}
        {findings?.map((finding) => (
          <Finding key={`${finding.reason} ${finding.affects[0]}`} diagnosis={finding}>
            <p class="affects">
              {finding.affects.slice(0, MAX_AFFECTED).map((text) => {
                const [kind = "", path = ""] = text.split(" ");
                const [name = "", namespace = ""] = path.split("/").reverse();
                return <ObjectLink kind={kind} namespace={namespace} name={name} />;
              })}
              {finding.affects.length > MAX_AFFECTED && `and ${finding.affects.length - MAX_AFFECTED} more`}
            </p>
          </Finding>
        ))}
        {gaps.map((gap) => (
          <p class="muted">Not checked: {gap}</p>
        ))}
      </Card>
      <Card title="Cluster">
        <Diagram user={useSession().user} pods={pods} />
      </Card>
    </div>
  );
}
