// Builds the Job of `kubectl create job --from=cronjob/NAME`. Pure.

import type { CronJob, KubeObject } from "../../types";

/** A Job's name is also the value of a label. */
const MAX_NAME_CHARS = 63;

export function manualJob({ metadata, spec }: CronJob, id: string): KubeObject {
  const template = spec?.jobTemplate;
  const suffix = `-manual-${id}`;
  const prefix = metadata.name.slice(0, MAX_NAME_CHARS - suffix.length).replace(/\.$/, "");
  return {
    apiVersion: "batch/v1",
    kind: "Job",
    metadata: {
      name: prefix + suffix,
      namespace: metadata.namespace,
      labels: template?.metadata?.labels,
      annotations: { "cronjob.kubernetes.io/instantiate": "manual", ...template?.metadata?.annotations },
      ownerReferences: [
        { apiVersion: "batch/v1", kind: "CronJob", name: metadata.name, uid: metadata.uid, controller: true },
      ],
    },
    spec: template?.spec,
  };
}
