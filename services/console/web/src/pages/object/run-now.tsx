import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Review } from "../../components/review";
import { useIsAllowed } from "../../rights";
import { navigate } from "../../router";
import { findResource, objectHref, useSession } from "../../session";
import type { CronJob, KubeObject } from "../../types";
import { manualJob } from "./manual-job";

/** Creates a Job from a CronJob, and opens its page. */
export function RunNow({ cronJob }: { cronJob: CronJob }): JSX.Element | null {
  const { namespace = "" } = cronJob.metadata;
  const resource = findResource(useSession().resources, "jobs.batch");
  const isAllowed = useIsAllowed({ resource, namespace }, "create");
  const [job, setJob] = useState<KubeObject>();
  if (!resource || !isAllowed) return null;
  return (
    <>
      <button onClick={() => setJob(manualJob(cronJob, Math.random().toString(36).slice(2, 7)))}>Run now</button>
      {job && (
        <Review
          verb="Run"
          plan={async () => (await import("../../plans")).planCreate(resource, job)}
          onDone={() => navigate(objectHref(resource, namespace, job.metadata.name))}
          onClose={() => setJob(undefined)}
        />
      )}
    </>
  );
}
