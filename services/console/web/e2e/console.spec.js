import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { env } from "node:process";
import { URL } from "node:url";

import { expect } from "@playwright/test";

import { kubectl, loginLink, trireme } from "./cluster.js";
import { button, expectAccessible, link, region, signIn, test, WEB, write } from "./support.js";

const MARKUP = "<img src=x onerror=alert(1)>";

test("an apply is followed, broken and reverted", async ({ page }) => {
  const open = await signIn(page);
  await expect(region(page, "Problems")).toContainText("No fault found");
  await link(page, "Apply YAML").click();
  expect(await write(page, WEB, "Apply")).toContain("+  replicas: 2");
  await expect(page.getByRole("heading", { name: "Deployment web and 1 more" })).toBeVisible();
  await button(page, "Pause").click();
  await region(page, "Critical path")
    .getByRole("button", { name: /cri.StartContainer/ })
    .click();
  await expect(region(page, "Nodes")).toHaveClass(/active/);
  await expectAccessible(page);

  await open("/resources/deployments.apps/web?ns=default&tab=yaml");
  await button(page, "Edit").click();
  const broken = kubectl("get deployment web -o yaml").replace(
    /image: .*/,
    "image: none:1\n        imagePullPolicy: Never",
  );
  expect(await write(page, broken.replace(/ *imagePullPolicy: IfNotPresent\n/, ""), "Save")).toContain("image: none:1");
  await expect(region(page, "Diagnosis")).toContainText("ErrImageNeverPull");
  await expect(region(page, "Diagnosis")).toContainText(/by admin.*trireme.local\/echo:1 → none:1/);
  await expect(region(page, "Related objects")).toContainText("Pod, not ready");
  await expectAccessible(page, "dark");
  await link(page, "Overview").click();
  await expect(region(page, "Problems")).toContainText("Deployment default/web");
  await expectAccessible(page);

  await open("/timeline?ns=default&show=users&q=deployments");
  await button(page.getByRole("listitem").filter({ hasText: "none:1" }), "Diff").click();
  await expect(page.locator(".diff .removed").first()).toContainText("trireme.local/echo:1");
  await expectAccessible(page, "dark");
  await link(page.getByRole("listitem").filter({ hasText: "Created" }), "This version").click();
  await button(page, "Revert to this version").click();
  await expect(page.locator(".diff .removed", { hasText: "image: none:1" })).toBeVisible();
  await expectAccessible(page);
  await button(page, "Revert").click();
  await expect(region(page, "Diagnosis")).toContainText("No fault was found in Deployment default/web");

  await button(page, "Scale").click();
  await page.getByLabel("Replicas").fill("1");
  await page.keyboard.press("Enter");
  await expect(region(page, "Diagnosis")).toContainText("1 of 1 Pods are ready");
});

test("names and logs stay text, a command runs, and Secrets are hidden", async ({ page }) => {
  const container = { name: "c", image: "trireme.local/echo:1", command: ["/echo", "say", MARKUP] };
  const items = [
    {
      apiVersion: "v1",
      kind: "Pod",
      metadata: { name: "loud" },
      spec: { restartPolicy: "Never", containers: [container] },
    },
    { apiVersion: "rbac.authorization.k8s.io/v1", kind: "Role", metadata: { name: MARKUP } },
    { apiVersion: "v1", kind: "Secret", metadata: { name: "key" }, data: { key: "aHVudGVyMjIy" } },
  ];
  const open = await signIn(page);
  await open("/resources/roles.rbac.authorization.k8s.io?ns=default");
  await expect(page.getByText("No roles")).toBeVisible();
  kubectl("apply -f -", JSON.stringify({ apiVersion: "v1", kind: "List", items }));
  await expect(link(page, MARKUP)).toBeVisible();
  await expectAccessible(page);
  await link(page, MARKUP).click();
  await button(page, "Delete").click();
  await button(page.getByRole("dialog"), "Delete").click();
  await expect(page.getByText("This object does not exist")).toBeVisible();

  await open("/resources/pods/loud?ns=default&tab=logs");
  await expect(page.getByRole("log")).toContainText(MARKUP);
  await expect(page.locator("main img")).toHaveCount(0);

  await open("/resources/deployments.apps/web?ns=default&tab=terminal");
  await page.getByLabel("Command").fill("/echo stdin");
  await button(page, "Run").click();
  // The terminal echoes the line, and the command repeats it.
  await expect(page.getByRole("textbox", { name: "Terminal input" })).toBeFocused();
  await page.keyboard.type("ping\n");
  await expect(page.locator(".xterm-rows")).toContainText(/ping\s*ping/);
  await expectAccessible(page);
  await link(page, "Logs").click();
  await link(page, "Terminal").click();
  await page.locator(".xterm").click();
  await page.keyboard.type("pong\n");
  await expect(page.locator(".xterm-rows")).toContainText(/ping\s*pong\s*pong/);

  await open("/resources/secrets/key?ns=default&tab=yaml");
  await expect(page.getByRole("main")).toContainText("key: (hidden)");
  expect(await page.content()).not.toContain("aHVudGVyMjIy");
  await button(page, "Reveal the values").click();
  await expect(page.getByRole("main")).toContainText("key: aHVudGVyMjIy");
  await expect(page.getByRole("group", { name: "Decoded values" })).toContainText("hunter222");
});

test("YAML is read as kubectl reads it", async ({ page }) => {
  const open = await signIn(page);
  await open("/apply");
  const data = { dot: ".", exponent: "e1", ports: "22:22", date: "2020-01-01" };
  const lines = Object.entries(data).map(([key, value]) => `  ${key}: ${value}\n`);
  const text = `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: plain}\nimmutable: no\ndata:\n${lines.join("")}`;
  await write(page, text, "Apply");
  await expect(page.getByRole("dialog")).toBeHidden();
  expect(JSON.parse(kubectl("create --dry-run=client -o json -f -", text)).data).toEqual(data);
  expect(JSON.parse(kubectl("get configmap plain -o json"))).toMatchObject({ data, immutable: false });
});

test("typed text survives, and objects that need each other are applied with exact values", async ({ page }) => {
  const open = await signIn(page);
  await open("/apply");
  const editor = page.getByRole("textbox", { name: "YAML" });
  await editor.click();
  await page.keyboard.type("kind: ConfigMap # the quick brown fox");
  await link(page, "Overview").click();
  await page.reload();
  await link(page, "Apply YAML").click();
  await expect(editor).toHaveText("kind: ConfigMap # the quick brown fox");

  const columns = `[{name: Name, type: string, jsonPath: .spec.topic}, {name: Id, type: integer, jsonPath: .spec.id},
    {name: Age, type: date, jsonPath: .spec.since}]`;
  const schema = "{openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}";
  const topic = (name, id) => `{apiVersion: example.com/v1, kind: Topic, metadata: {name: ${name}},
    spec: {topic: shop.orders, id: ${id}, since: "2020-01-01T00:00:00Z", blank: " \\n"}}`;
  const documents = [
    `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: topics.example.com},
      spec: {group: example.com, scope: Namespaced, names: {kind: Topic, plural: topics},
      versions: [{name: v1, served: true, storage: true, schema: ${schema}, additionalPrinterColumns: ${columns}}]}}`,
    topic("a", "1234567890123456789"),
    topic("b", "7"),
  ];
  expect(await write(page, documents.join("\n---\n"), "Apply")).toContain("no dry run");
  await expect(page.getByRole("dialog")).toBeHidden();
  await open("/resources/topics.example.com?ns=default");
  await expect(page.locator("tbody tr").first()).toHaveText(/^ashop.orders1234567890123456789\d+y/);
  await button(page, "Id").click();
  await expect(page.locator("tbody a")).toHaveText(["b", "a"]);

  await link(page, "a").click();
  await link(page, "YAML").click();
  await button(page, "Edit").click();
  await editor.press("ControlOrMeta+End");
  await page.keyboard.type("extra: 1");
  kubectl("label topic a meanwhile=1");
  await link(page, "History").click();
  await link(page, "YAML").click();
  await button(page, "Review").click();
  await button(page.getByRole("dialog"), "Save").click();
  await expect(page.getByRole("dialog")).toBeHidden();
  const stored = kubectl("get --raw /apis/example.com/v1/namespaces/default/topics/a");
  for (const field of ['"id":1234567890123456789', '"blank":" \\n"', '"extra":1', '"meanwhile":"1"'])
    expect(stored).toContain(field);
});

test("logs open on the default container in seven tabs, with colors and earlier lines", async ({ page }) => {
  const say = (name, text) => ({ name, image: "trireme.local/echo:1", command: ["/echo", "say", text] });
  const containers = [
    say("proxy", "sidecar"),
    say("app", `early\n${"line\n".repeat(1500)}\u001b[32m\u001b[Kdone\u001b[m`),
  ];
  const metadata = { name: "chatty", annotations: { "kubectl.kubernetes.io/default-container": "app" } };
  const spec = { restartPolicy: "Never", containers };
  kubectl("apply -f -", JSON.stringify({ apiVersion: "v1", kind: "Pod", metadata, spec }));
  const open = await signIn(page);
  for (let count = 0; count < 6; count++) {
    const tab = await page.context().newPage();
    await tab.goto(new URL("/resources/deployments.apps/web?ns=default&tab=logs", page.url()).href);
    await expect(tab.locator(".output")).not.toContainText("Loading");
  }
  await open("/resources/pods/chatty?ns=default&tab=logs");
  await expect(page.locator(".log .green")).toHaveText("done");
  await page.getByLabel("Filter lines").fill("early");
  await button(page, "Load earlier lines").click();
  await expect(page.getByRole("log")).toHaveText("early");
  await expectAccessible(page);
  const download = page.waitForEvent("download");
  await button(page, "Download").click();
  expect(readFileSync(await (await download).path(), "utf8")).toMatch(/^early\n/);
});

test("a workload's logs are merged on one connection, and outlive a Pod", async ({ page }) => {
  kubectl("create deployment pair --image=trireme.local/echo:1 --replicas=2");
  kubectl("rollout status deployment/pair");
  const open = await signIn(page);
  await expect(region(page, "Nodes")).toContainText("pair-");
  const pods = kubectl("get pods -l app=pair -o jsonpath={.items[*].metadata.name}").split(" ");
  // The overview shows its lists before its own connection is reported, and that one must not be counted.
  await page.goto("about:blank");
  const sockets = [];
  page.on("websocket", (socket) => sockets.push(socket));
  await open("/resources/deployments.apps/pair?ns=default&tab=logs");
  [0, 1, 0].forEach((pod, number) => kubectl(`exec ${pods[pod]} -- /echo get 127.0.0.1:8080/n${number}`));
  const merged = new RegExp(`${pods[0]} .*/n0.*\\n${pods[1]} .*/n1.*\\n${pods[0]} .*/n2`);
  await expect.poll(() => page.getByRole("log").innerText()).toMatch(merged);
  kubectl(`delete pod ${pods[1]}`);
  await expect(page.getByLabel("Pod", { exact: true })).not.toContainText(pods[1]);
  expect(await page.getByRole("log").innerText()).toMatch(merged);
  expect(sockets).toHaveLength(1);

  await link(page, "Terminal").click();
  await button(page, "Run").click();
  await expect(page.locator(".xterm-rows")).toContainText("A debug container brings its own shell");
  await button(page, "Debug container").click();
  // A second echo server would exit at once, since the Pod's port is taken.
  await page.getByLabel("Image").fill("trireme.local/pause:1");
  await button(page, "Add").click();
  await expect(page.getByRole("main")).toContainText(/Running in debugger-/);
  kubectl("delete deployment pair --wait=false");
});

test("a finding is reverted or remedied, and the search finds its object", async ({ page }) => {
  kubectl("create namespace fixes");
  kubectl("apply -n fixes -f -", WEB);
  kubectl("rollout status -n fixes deployment/web");
  kubectl("set resources -n fixes deployment/web --requests=cpu=640");
  kubectl("label -n fixes deployment/web later=kept");
  const open = await signIn(page);
  await page.keyboard.press("Control+k");
  await page.keyboard.type("deploy web fixes");
  await expect(page.getByRole("combobox", { name: "Name, kind or namespace" })).toHaveValue("deploy web fixes");
  await expect(page.getByRole("option", { name: "web Deployment in fixes", selected: true })).toBeVisible();
  await expectAccessible(page);
  await page.keyboard.press("Enter");
  await button(region(page, "Diagnosis"), "Revert this change").click();
  await button(page.getByRole("dialog"), "Revert").click();
  await expect(region(page, "Diagnosis")).toContainText("No fault was found");
  expect(kubectl("get -n fixes deployment/web -o yaml")).toMatch(/later: kept/);

  const service = { selector: { app: "web" }, ports: [{ port: 80, targetPort: 9999 }] };
  kubectl(
    "apply -n fixes -f -",
    JSON.stringify({ apiVersion: "v1", kind: "Service", metadata: { name: "typo" }, spec: service }),
  );
  await open("/resources/services/typo?ns=fixes");
  await button(page, "Apply the remedy").click();
  await expect(page.locator(".diff .added")).toHaveText(/targetPort: 8080/);
  await button(page.getByRole("dialog"), "Apply").click();
  await expect(region(page, "Diagnosis")).toContainText("No fault was found");

  await open("/apply?ns=fixes");
  await write(page, WEB, "Apply");
  await expect(page.getByRole("dialog")).toBeHidden();

  kubectl("run crash -n fixes --image=trireme.local/echo:1 --env=ECHO_EXIT=3");
  await open("/resources/pods/crash?ns=fixes");
  await link(page, "Open the previous log").click();
  await expect(page.getByLabel("Previous run")).toBeChecked();
  kubectl("delete namespace fixes --wait=false");
  await open("/timeline?q=namespaces");
  await expect(page.getByRole("listitem").filter({ hasText: "Namespace fixes" }).getByText("Deleting")).toBeVisible();
});

test("the Overview shows warnings and rollouts, and drops a problem that its button has repaired", async ({ page }) => {
  kubectl("create namespace repairs");
  kubectl("create deployment web -n repairs --image=trireme.local/echo:1");
  kubectl("rollout status -n repairs deployment/web");
  kubectl("expose deployment web -n repairs --port=80 --target-port=8080");
  const port = [{ op: "replace", path: "/spec/ports/0/targetPort", value: 9999 }];
  kubectl(`patch service web -n repairs --type=json -p ${JSON.stringify(port)}`);
  const open = await signIn(page);
  await open("/?ns=repairs");
  const problems = region(page, "Problems");
  await problems.getByRole("button", { name: /Revert this change|Apply the remedy/ }).click();
  await page
    .getByRole("dialog")
    .getByRole("button", { name: /Revert|Apply/ })
    .click();
  // Without a change of a Pod, the next regular scan is a minute away.
  await expect(problems).toContainText("0 problems", { timeout: 30_000 });

  const remedy = [{ action: "delete", apiVersion: "v1", kind: "Service", namespace: "repairs", name: "web" }];
  const finding = { sentence: MARKUP, evidence: [], next: [], affects: ["Deployment repairs/web"] };
  const warnings = [{ ...finding, component: "application", reason: "ErrorsInLog" }];
  const inProgress = [{ ...finding, component: "none", reason: "InProgress", remedy }];
  const json = { findings: [], warnings, inProgress, objects: 2, notChecked: [] };
  await page.route("**/console/scan*", (route) => route.fulfill({ json }));
  await page.reload();
  await expect(problems).toContainText("0 problems and 1 warning");
  await expect(problems.getByRole("heading", { level: 3 })).toHaveText([/Warning: ErrorsInLog/, "In progress"]);
  await expectAccessible(page);
  await expect(problems.getByRole("button")).toHaveCount(0);

  kubectl("delete namespace repairs --wait=false");
  await open("/applies");
  await expect(page.getByRole("link", { name: /Namespace repairs Deleted by/ }).first()).toBeVisible();
  await expect(page.getByRole("link", { name: /Service web Created in repairs/ }).first()).toBeVisible();
});

test("a ConfigMap shows its data, and a CronJob runs as kubectl would run it", async ({ page }) => {
  kubectl("create namespace daily");
  const configMap = { data: { "index.html": MARKUP }, binaryData: { logo: "AAEC" } };
  kubectl(
    "create -n daily -f -",
    JSON.stringify({ apiVersion: "v1", kind: "ConfigMap", metadata: { name: "site" }, ...configMap }),
  );
  const open = await signIn(page);
  await open("/resources/configmaps/site?ns=daily");
  await expect(region(page, "Data").getByRole("definition")).toHaveText([MARKUP, "3 bytes of binary data"]);
  await expectAccessible(page);

  kubectl("create cronjob report -n daily --image=trireme.local/echo:1 --schedule=@yearly -- /echo say done");
  const metadata = { labels: { team: "a" }, annotations: { note: "b" } };
  kubectl(`patch cronjob report -n daily -p ${JSON.stringify({ spec: { jobTemplate: { metadata } } })}`);
  await open("/resources/cronjobs.batch/report?ns=daily");
  await button(page, "Run now").click();
  await expect(page.locator(".diff")).toContainText("kind: Job");
  expect(kubectl("get jobs -n daily -o name")).toBe("");
  await button(page.getByRole("dialog"), "Run").click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText(/^report-manual-/);
  const [job] = JSON.parse(kubectl("get jobs -n daily -o json")).items;
  const expected = JSON.parse(kubectl("create job x -n daily --from=cronjob/report --dry-run=client -o json"));
  for (const field of ["labels", "annotations", "ownerReferences"])
    expect(job.metadata[field]).toEqual(expected.metadata[field]);
  expect(job.spec.template.spec).toEqual(expected.spec.template.spec);
  kubectl("delete namespace daily --wait=false");
});

test("a Node is cordoned, and drained as far as a budget allows", async ({ page }) => {
  kubectl("create namespace drain");
  kubectl("wait -n drain --for=create serviceaccount/default");
  const create = (object) => JSON.parse(kubectl("create -n drain -o json -f -", JSON.stringify(object)));
  // No kubelet runs this Node, so its Pods have no grace period.
  const node = create({ apiVersion: "v1", kind: "Node", metadata: { name: "spare" } });
  const owner = (apiVersion, kind) => [{ apiVersion, kind, name: "spare", uid: node.metadata.uid, controller: true }];
  const containers = [{ name: "c", image: "trireme.local/echo:1" }];
  const spec = {
    nodeName: "spare",
    containers,
    terminationGracePeriodSeconds: 0,
    tolerations: [{ operator: "Exists" }],
  };
  const pod = (metadata, volumes) => create({ apiVersion: "v1", kind: "Pod", metadata, spec: { ...spec, volumes } });
  pod({ name: "bare" }, [{ name: "scratch", emptyDir: {} }]);
  pod({ name: "guarded", labels: { app: "guarded" }, ownerReferences: owner("v1", "Node") });
  pod({ name: "static", annotations: { "kubernetes.io/config.mirror": "1" }, ownerReferences: owner("v1", "Node") });
  // A budget does not protect a pending Pod.
  kubectl('patch pod guarded -n drain --subresource=status -p {"status":{"phase":"Running"}}');
  kubectl("create poddisruptionbudget guard -n drain --selector=app=guarded --min-available=1");
  const isCordoned = () => kubectl("get node spare -o jsonpath={.spec.unschedulable}") === "true";
  const remaining = () => kubectl("get pods -n drain -o jsonpath={.items[*].metadata.name}");

  const open = await signIn(page);
  await open("/resources/nodes/spare");
  const dialog = page.getByRole("dialog");
  for (const action of ["Cordon", "Uncordon"]) {
    await button(page, action).click();
    await button(dialog, action).click();
    await expect(dialog).toBeHidden();
    expect(isCordoned()).toBe(action === "Cordon");
  }

  await button(page, "Drain").click();
  await expect(dialog.getByRole("listitem")).toHaveText([
    /bare.*will not come back.*emptyDir data in scratch/,
    /guarded\s*$/,
  ]);
  await expectAccessible(page);
  expect(isCordoned()).toBe(false);
  await button(dialog, "Drain").click();
  await expect(dialog.getByRole("listitem")).toHaveText([/guarded Blocked.*disruption budget/]);
  await expect(dialog).toContainText("still has 1 Pod");
  expect(isCordoned()).toBe(true);
  expect(remaining()).toBe("guarded static");
  kubectl("delete poddisruptionbudget guard -n drain");
  await expect(dialog).toContainText("The Node is drained");
  expect(remaining()).toBe("static");
  kubectl("delete node/spare namespace/drain --wait=false");
});

test("the timeline is watched, and resets to a checkpoint", async ({ page }) => {
  const open = await signIn(page);
  await open("/timeline?ns=default&q=configmaps");
  await button(page, "Take a checkpoint").click();
  await page.getByLabel("Name", { exact: true }).fill("before");
  await page.keyboard.press("Enter");
  await expect(button(page, "Reset to it")).toBeEnabled();
  kubectl("create configmap afterwards");
  await expect(link(page, "ConfigMap default/afterwards")).toBeVisible();
  await button(page, "Reset to it").click();
  await expect(page.locator(".diff .removed", { hasText: "configmaps default/afterwards" })).toBeVisible();
  await button(page.getByRole("dialog"), "Reset").click();
  await expect(link(page, "ConfigMap default/afterwards")).toHaveCount(2);
  const watch = "/apis/history.trireme.dev/v1/namespaces/default/timelines?watch=1";
  const watcher = spawn(env.KUBECTL ?? "kubectl", ["get", "--raw", watch, "--as", "ann"]);
  const [event] = await once(watcher.stdout, "data");
  watcher.kill();
  expect(JSON.parse(String(event).split("\n")[0]).object).toMatchObject({ kind: "Timeline", entries: [] });
});

test("no page is wider than a phone", async ({ page }) => {
  await page.setViewportSize({ width: 390, height: 800 });
  const open = await signIn(page);
  const object = "/resources/deployments.apps/web?ns=default";
  for (const path of ["/", "/applies", "/timeline", "/actors", "/resources/events", object, `${object}&tab=history`]) {
    await open(path);
    await expect(page.locator("main .card").first()).toBeVisible();
    await expect(page.locator(".loading")).toHaveCount(0);
    for (const element of await page.locator("html, main").all()) {
      expect(await element.evaluate((it) => it.scrollWidth - it.clientWidth), path).toBe(0);
    }
  }
});

test("a viewer sees only its namespace", async ({ page }) => {
  kubectl("create namespace shop");
  kubectl("create rolebinding view --clusterrole=view --user=ann -n shop");
  kubectl("create deployment cart --image=trireme.local/echo:1 -n shop");
  const foreign = JSON.parse(
    kubectl("get --raw /apis/history.trireme.dev/v1/namespaces/default/histories/services:web"),
  );
  const open = await signIn(page, loginLink("--as ann -n shop"));
  const main = page.getByRole("main");
  await expect(region(page, "Nodes")).toContainText("cart-");
  await expect(region(page, "Controller workers")).toContainText("Not visible to you");
  await expect(main).not.toContainText("web-");
  await link(page, "Resources").click();
  await link(page, "Deployment").click();
  await link(page, "cart").click();
  await expect(region(page, "Facts")).toContainText("trireme.local/echo:1");
  await expect(page.getByRole("button", { name: /^(Scale|Restart|Delete)$/ })).toHaveCount(0);
  kubectl("create role patch --verb=patch --resource=deployments -n shop");
  kubectl("create rolebinding patch --role=patch --user=ann -n shop");
  await link(page, "YAML").click();
  await button(page, "Edit").click();
  const edited = kubectl("get deployment cart -n shop -o yaml").replace(/^ {2}labels:\n.*\n/m, "  labels: {by: ann}\n");
  await write(page, edited, "Save");
  await expect(page.getByRole("dialog")).toBeHidden();
  expect(kubectl("get deployment cart -n shop -o jsonpath={.metadata.labels}")).toBe('{"by":"ann"}');
  await link(page, "Applies").click();
  await page.getByRole("link", { name: /Deployment cart Created/ }).click();
  await expect(region(page, "Critical path")).toContainText("cri.StartContainer");
  await open(`/applies/${foreign.changes[0].traceId}`);
  await expect(main).toContainText("Trace not found");
  await open("/timeline?ns=default");
  await expect(main).toContainText("Nothing recent matches");
  for (const path of [
    "pods?ns=default",
    "secrets",
    "deployments.apps/web?ns=default",
    "services/web?ns=default&tab=history",
  ]) {
    await open(`/resources/${path}`);
    await expect(main).toContainText("You do not have permission");
  }
  const { entries } = JSON.parse(kubectl("get --raw /apis/history.trireme.dev/v1/timelines/recent --as ann"));
  expect(new Set(entries.map((entry) => entry.namespace))).toEqual(new Set(["shop"]));
});

test("no login, a used link and a foreign origin are refused", async ({ page, request }) => {
  const once = loginLink();
  const url = (path) => new URL(path, once).href;
  await page.goto(url("/timeline"));
  await expect(page.getByRole("heading", { name: "Sign in to Trireme" })).toBeVisible();
  await expectAccessible(page);
  await signIn(page, once);
  const authorization = `Bearer ${await page.evaluate(() => globalThis.localStorage.getItem("trireme.session"))}`;
  const status = async (headers) => (await request.get(url("/k8s/api/v1/pods"), { headers })).status();
  expect(await status({ authorization })).toBe(200);
  expect(await status({})).toBe(401);
  expect(await status({ authorization, origin: "http://127.0.0.1:1" })).toBe(403);
  expect(await status({ authorization, host: "rebound.example" })).toBe(403);
  await button(page, "Sign out").click();
  await expect(page.getByText("You have signed out")).toBeVisible();
  expect(await status({ authorization })).toBe(401);
  await page.goto(once);
  await expect(page.getByText("This link has been used")).toBeVisible();
});

test("shards move to a new worker, in a console that the command serves", async ({ page }) => {
  const command = spawn(env.TRIREME, ["console", "--no-open", "--port=0"]);
  try {
    await signIn(page, String(await once(command.stdout, "data")).trim());
    const workers = region(page, "Controller workers");
    await expect(workers.getByRole("listitem")).toHaveText([/128 shards/]);
    await expect(region(page, "Raft store")).toContainText("leader");
    trireme("up --nodes 2 --only controllers --controllers 2");
    await expect(workers.getByRole("listitem")).toHaveText([/[4-8]\d shards/, /[4-8]\d shards/]);
    await expect(workers.locator(".shards .worker-1").first()).toBeVisible();

    await page.context().setOffline(true);
    await expect(page.getByText("Disconnected from the cluster")).toBeVisible();
    await page.context().setOffline(false);
    await expect(page.getByText("Disconnected from the cluster")).toBeHidden();
  } finally {
    command.kill();
  }
});
