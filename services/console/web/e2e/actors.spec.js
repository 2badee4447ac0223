import { readFileSync } from "node:fs";
import { env, kill } from "node:process";

import { expect } from "@playwright/test";

import { kubectl, loginLink } from "./cluster.js";
import { button, expectAccessible, link, region, signIn, test, WEB } from "./support.js";

const PORTS = JSON.parse(readFileSync(`${env.STATE}/ports.json`, "utf8"));
const COLUMNS = ["service", "replica", "actor", "mailbox", "rate", "handled", "meanTime", "restarts"];

/** The table's rows, with the text of each column. */
async function rows(page) {
  const read = (rows) => rows.map((row) => [...row.cells].map((cell) => cell.textContent));
  const cells = await page.locator("tbody tr").evaluateAll(read);
  return cells.map((row) => Object.fromEntries(COLUMNS.map((name, index) => [name, row[index]])));
}

/** Each actor's totals, from a service's own endpoint. */
async function metrics(service) {
  const scrape = async () => (await globalThis.fetch(`http://127.0.0.1:${PORTS[service]}/metrics`)).text();
  const text = service === "apiserver" ? kubectl("get --raw /metrics") : await scrape();
  const actors = {};
  for (const [, metric, actor, value] of text.matchAll(/^trireme_actor_(\w+)\{actor="([^"]+)"\} (\S+)$/gm)) {
    actors[actor] = { restarts_total: 0, ...actors[actor], [metric]: Number(value) };
  }
  return actors;
}

/** Some actors are never idle, so a count must lie between those of a scrape before it and of one after it. */
async function expectAgreement(page, service, port = service) {
  const before = await metrics(port);
  await page.waitForResponse("**/console/actors");
  await expect(async () => {
    const shown = (await rows(page)).filter((row) => row.service === service);
    const after = await metrics(port);
    expect(shown.map((row) => row.actor).sort()).toEqual(Object.keys(after).sort());
    for (const row of shown) {
      const { handling_duration_seconds_count: count = 0, handling_duration_seconds_sum: sum } = after[row.actor];
      const handled = Number(row.handled.replaceAll(",", ""));
      expect(handled).toBeGreaterThanOrEqual(before[row.actor]?.handling_duration_seconds_count ?? 0);
      expect(handled).toBeLessThanOrEqual(count);
      if (handled === count && count > 0) expect(parseFloat(row.meanTime)).toBeCloseTo((sum * 1e3) / count, 2);
      expect(Number(row.mailbox)).toBe(after[row.actor].mailbox_depth);
      expect(Number(row.restarts)).toBe(after[row.actor].restarts_total);
    }
  }).toPass({ timeout: 60_000 });
}

test("the page agrees with /metrics, also after a crash", async ({ page }, info) => {
  kubectl("apply -f -", WEB);
  kubectl("rollout status deployment/web --timeout=120s");
  await signIn(page);
  await link(page, "Actors").click();
  for (const service of ["apiserver", "controllers", "scheduler", "agent"]) await expectAgreement(page, service);
  await expectAgreement(page, "store", "store-health");
  await expect(page.getByRole("row", { name: /^console .* sessions/ })).toBeVisible();
  await expect.poll(async () => (await rows(page)).some((row) => Number(row.rate) > 0)).toBe(true);
  await expectAccessible(page);
  await page.screenshot({ path: info.outputPath("all.png") });

  await page.getByRole("link", { name: /^scheduler/ }).click();
  await page.getByRole("button", { name: /^Crash scheduler of/ }).click();
  await expect.poll(async () => (await rows(page)).find((row) => row.actor === "scheduler")?.restarts).toBe("1");
  await expectAgreement(page, "scheduler");
  await expectAccessible(page, "dark");
});

test("a replica that does not respond is shown as unread", async ({ page }, info) => {
  const open = await signIn(page);
  await open("/actors");
  await expect(page.getByRole("row", { name: /^recorder .* writer/ })).toBeVisible();
  // The name of this replica ends with its process ID.
  const { replica } = (await rows(page)).find((row) => row.service === "recorder");
  const pid = Number(replica.split("-").at(-1));
  kill(pid, "SIGSTOP");
  try {
    await expect(region(page, "Unread replicas")).toContainText(`recorder ${replica}: no response`);
    await page.screenshot({ path: info.outputPath("unread.png") });
  } finally {
    kill(pid, "SIGCONT");
  }
  await expect(region(page, "Unread replicas")).toBeHidden();
});

test("reading needs the permission for metrics, and crashing needs an administrator", async ({ page }) => {
  kubectl("create serviceaccount reader");
  const open = await signIn(page, loginLink(`--token ${kubectl("create token reader")}`));
  await open("/actors");
  await expect(page.getByRole("main")).toContainText(/You do not have permission.*system:monitoring/);

  kubectl("create clusterrolebinding reader --clusterrole system:monitoring --serviceaccount default:reader");
  await expect(page.getByRole("main")).toContainText("only an administrator may crash an actor");
  await expect(page.getByRole("button", { name: /^Crash/ })).toHaveCount(0);

  // The console's server refuses too, also for its own actor.
  const { replica } = (await rows(page)).find((row) => row.service === "console");
  const status = await page.evaluate(async (path) => {
    const headers = { authorization: `Bearer ${globalThis.localStorage.getItem("trireme.session")}` };
    return (await globalThis.fetch(path, { method: "POST", headers })).status;
  }, `/console/actors/crash?service=console&replica=${replica}&crash=sessions`);
  expect(status).toBe(403);
  await page.reload();
  await expect(button(page, "Sign out")).toBeVisible();
});
