import { expect, test } from "@playwright/test";

import { isEvicted, losses } from "../src/pages/object/drain-rules";
import { manualJob } from "../src/pages/object/manual-job";

const pod = (kind, phase = "Running", volumes = []) => ({
  metadata: { ownerReferences: [{ kind: "ConfigMap" }, ...(kind ? [{ kind, controller: true }] : [])] },
  spec: { volumes },
  status: { phase },
});

test("a drain skips mirror Pods, and a DaemonSet's unless they have finished", () => {
  const mirror = { metadata: { annotations: { "kubernetes.io/config.mirror": "" } } };
  expect([mirror, pod("DaemonSet")].map(isEvicted)).toEqual([false, false]);
  expect([pod("DaemonSet", "Failed"), pod("ReplicaSet"), pod()].map(isEvicted)).toEqual([true, true, true]);
});

test("a drain names what is lost", () => {
  const volumes = [{ name: "cache", emptyDir: {} }, { name: "settings" }];
  expect(losses(pod("ReplicaSet"))).toEqual([]);
  expect(losses(pod("ReplicaSet", "Running", volumes))).toEqual(["It loses its emptyDir data in cache."]);
  expect(losses(pod())).toEqual(["It has no controller, and will not come back."]);
  expect(losses(pod(undefined, "Succeeded", volumes))).toEqual([]);
});

test("a manual Job has a valid name, however long its CronJob's is", () => {
  const name = (name) => manualJob({ metadata: { name } }, "abcde").metadata.name;
  expect(name("a".repeat(52))).toBe(`${"a".repeat(50)}-manual-abcde`);
  expect(name(`${"a".repeat(49)}.bc`)).toBe(`${"a".repeat(49)}-manual-abcde`);
});
