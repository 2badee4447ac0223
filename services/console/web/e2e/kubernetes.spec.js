// The console on Kubernetes' own control plane, which has neither nodes nor a recorder.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { env } from "node:process";

import { expect } from "@playwright/test";

import { kubectl } from "./cluster.js";
import { button, expectAccessible, link, region, signIn, test, WEB, write } from "./support.js";

test("it draws what is there, and fills the timeline from watches", async ({ page }) => {
  const command = spawn(env.TRIREME, ["console", "--no-open", "--port=0"]);
  try {
    const open = await signIn(page, String(await once(command.stdout, "data")).trim());
    const main = page.getByRole("main");
    await expect(region(page, "etcd")).toContainText("healthy");
    await expect(region(page, "Controller manager")).toContainText("leader");
    await expect(main).not.toContainText(/Raft|Event bus|Cloud controller/);
    await expect(link(page, "Applies")).toHaveCount(0);
    await expectAccessible(page);

    await link(page, "Apply YAML").click();
    expect(await write(page, WEB, "Apply")).toContain("+  replicas: 2");
    await expect(region(page, "Problems")).toContainText("Deployment default/web");
    kubectl("scale deployment/web --replicas=3");
    await link(page, "Timeline").click();
    await expect(main).toContainText("spec.replicas: 2 → 3");
    await expect(main).toContainText("ScalingReplicaSet");

    await button(page, "Search").click();
    await page.keyboard.type("deploy web");
    await page.getByRole("option", { name: "web Deployment in default" }).click();
    await link(page, "History").click();
    await expect(main).toContainText("spec.replicas: 2 → 3");
    const object = "/resources/deployments.apps/web?ns=default";
    for (const path of ["/applies", "/resources/pods", object, `${object}&tab=history`, `${object}&tab=logs`]) {
      await open(path);
      await expect(main).not.toBeEmpty();
      await expect(page.locator(".loading")).toHaveCount(0);
      await expect(main).not.toContainText(/404|not found/i);
    }
  } finally {
    command.kill();
  }
});
