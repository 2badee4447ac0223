// Plans the writes that the user reviews.

import { ApiError, request, send, sleep } from "./api";
import { fromJson } from "./json";
import { desired, diff, parse, withoutLastApplied, withoutServerFields } from "./manifests";
import { fieldAt, isEqual, merge, mergePatch } from "./merge";
import { href } from "./router";
import { apiPath, findResource } from "./session";
import type { KubeObject, Remedy, Resource } from "./types";

const RETRY_DELAY = 250;
const MAX_ATTEMPTS = 20;
const TAKE_OVER_HINT = '\nTo overwrite these fields, check "Take over fields of other managers".';

/** A write whose dry run has been made. */
export interface Step {
  title: string;
  /** Empty if nothing would change. */
  diff: string;
  /** Whether there was no dry run, because the object needs an earlier one of the same text. */
  isUnchecked: boolean;
  isNew: boolean;
  before?: KubeObject;
  after?: KubeObject;
  /** Returns the write's trace ID. Writes with the same `session` share a trace. */
  commit: (session: string) => Promise<string | undefined>;
}

/** JavaScript has rounded such a number, or JSON cannot express it. */
const hasInexactNumber = (value: unknown): boolean =>
  typeof value === "number"
    ? !(Math.abs(value) <= Number.MAX_SAFE_INTEGER)
    : typeof value === "object" && Object.values(value ?? {}).some(hasInexactNumber);

const lacksObject = (error: unknown): boolean =>
  error instanceof ApiError && (error.code === 404 || /not found|no \w+ with name/i.test(error.message));

type Write = (current: KubeObject | undefined) => { method: string; path: string; body: unknown; type?: string };

async function plan(resource: Resource, object: KubeObject, write: Write, followsNewObject = false): Promise<Step> {
  const { name, namespace = "" } = object.metadata;
  const read = (): Promise<KubeObject | undefined> =>
    request<KubeObject>(apiPath(resource, namespace, name)).catch((error: unknown) => {
      if (error instanceof ApiError && error.code === 404) return undefined;
      throw error;
    });
  const run = (current: KubeObject | undefined, dryRun: string, session?: string): Promise<Response> => {
    const { method, path, body, type = "application/json" } = write(current);
    if (hasInexactNumber(body)) throw new Error(`${name} has a number that a browser cannot represent. Use kubectl.`);
    const query = { dryRun, fieldManager: "trireme-console", fieldValidation: "Strict" };
    const headers = { "content-type": type, ...(session && { "kubectl-session": session }) };
    return send(href(path, query), { method, body, headers });
  };
  const before = await read();
  const after = await run(before, "All").then(
    async (response) => fromJson<KubeObject>(await response.text()),
    (error: unknown) => {
      if (followsNewObject && lacksObject(error)) return undefined;
      throw error;
    },
  );
  // The API server needs a moment to serve a new kind, and a controller to give a new namespace its ServiceAccount.
  const attempt = async (session: string, attempts: number): Promise<Response> =>
    run(await read(), "", session).catch(async (error: unknown) => {
      if (attempts === 1 || !lacksObject(error)) throw error;
      await sleep(RETRY_DELAY, new AbortController().signal);
      return attempt(session, attempts - 1);
    });
  return {
    title: `${resource.kind} ${namespace && `${namespace}/`}${name}`,
    diff: diff(before, after?.metadata?.name ? after : object),
    isUnchecked: !after,
    isNew: !before,
    before,
    after,
    commit: async (session) =>
      (await attempt(session, after ? 1 : MAX_ATTEMPTS)).headers.get("traceparent")?.split("-")[1],
  };
}

/** The resource that a CustomResourceDefinition adds. */
function definedResource({ kind, spec }: KubeObject): Resource[] {
  const { group, names, scope } = (spec ?? {}) as { group: string; names?: Resource; scope: string };
  if (kind !== "CustomResourceDefinition" || !names) return [];
  return [{ ...names, group, namespaced: scope === "Namespaced" }];
}

/** The API server also reports a conflict where the manifest only leaves out a default. Such a field keeps its value. */
async function forceIfHarmless(error: unknown, forced: () => Promise<Step>): Promise<Step> {
  const conflicts = error instanceof ApiError ? error.causes.filter((it) => it.reason === "FieldManagerConflict") : [];
  if (conflicts.length === 0) throw error;
  const step = await forced();
  const real = conflicts.filter(({ field = "" }) => {
    const [before, after] = [step.before, step.after].map((object) => fieldAt(object, field));
    return before === undefined || !isEqual(before, after);
  });
  if (real.length > 0) throw new Error(real.map((it) => `${it.field}: ${it.message}`).join("\n") + TAKE_OVER_HINT);
  // It is forced only for the values that were just compared.
  const commit = async (session: string): Promise<string | undefined> => {
    if ((await forced()).diff !== step.diff)
      throw new Error("Someone has changed the object meanwhile. Review it again.");
    return step.commit(session);
  };
  return { ...step, commit };
}

/** Server-side apply, in the order of the text. */
export async function planApply(text: string, served: Resource[], namespace: string, force: boolean): Promise<Step[]> {
  const objects = parse(text);
  const resources = [...served, ...objects.flatMap(definedResource)];
  const steps: Step[] = [];
  const step = (object: KubeObject): Promise<Step> => {
    const [version = "", group = ""] = (object.apiVersion ?? "").split("/").reverse();
    const found = resources.find((resource) => resource.kind === object.kind && resource.group === group);
    if (!found)
      throw new Error(`The cluster has no kind ${object.kind} in ${object.apiVersion}. If it is new, reload.`);
    const resource = { ...found, version };
    const target = resource.namespaced ? (object.metadata.namespace ?? namespace) : undefined;
    const body = withoutServerFields({ ...object, metadata: { ...object.metadata, namespace: target } });
    const apply = (force: boolean): Promise<Step> => {
      const path = href(apiPath(resource, target ?? "", object.metadata.name), { force: String(force) });
      const write = { method: "PATCH", path, body, type: "application/apply-patch+yaml" };
      return plan(
        resource,
        body,
        () => write,
        steps.some((earlier) => earlier.isNew),
      );
    };
    return apply(force).catch((error: unknown) => forceIfHarmless(error, () => apply(true)));
  };
  for (const object of objects) steps.push(await step(object));
  return steps;
}

/** Replaces the object, or creates it again. What others have changed since `base` stays, unless it conflicts. */
export async function planReplace(
  resource: Resource,
  base: KubeObject | undefined,
  object: KubeObject,
  verb: string,
): Promise<Step[]> {
  const { name, namespace = "" } = (base ?? object).metadata;
  const write: Write = (current) => {
    // Two API versions cannot be compared, so the first read in the other takes the place of `base`.
    if (base && current && base.apiVersion !== current.apiVersion) base = current;
    if (!base !== !current || base?.metadata.uid !== current?.metadata.uid) {
      throw new Error("Someone has created or deleted the object meanwhile. Start again from its current version.");
    }
    const [was, mine] = [base, object].map((version) => version && desired(withoutLastApplied(version)));
    const body = (current ? merge(was, mine, desired(current)) : desired(object)) as KubeObject;
    if (!current) return { method: "POST", path: apiPath(resource, namespace), body };
    const metadata = { ...body.metadata, resourceVersion: current.metadata.resourceVersion };
    if (verb === "patch") {
      const patch = mergePatch(desired(current), { ...body, metadata });
      return {
        method: "PATCH",
        path: apiPath(resource, namespace, name),
        body: patch,
        type: "application/merge-patch+json",
      };
    }
    return {
      method: "PUT",
      path: apiPath(resource, namespace, name),
      body: { ...body, metadata, status: current.status },
    };
  };
  return [await plan(resource, { ...object, metadata: { ...object.metadata, name, namespace } }, write)];
}

export async function planCreate(resource: Resource, object: KubeObject): Promise<Step[]> {
  const path = apiPath(resource, object.metadata.namespace ?? "");
  return [await plan(resource, object, () => ({ method: "POST", path, body: object }))];
}

export async function planRemedy(resources: Resource[], remedy: Remedy[]): Promise<Step[]> {
  const steps: Step[] = [];
  for (const { action, kind, apiVersion, namespace, name, patchType, patch, object } of remedy) {
    const [version = "", group = ""] = apiVersion.split("/").reverse();
    const found = findResource(resources, `${kind}.${group}`);
    if (!found) throw new Error(`The cluster has no kind ${kind} in ${apiVersion}.`);
    const resource = { ...found, version };
    const path = apiPath(resource, namespace, name);
    const writes = {
      patch: { method: "PATCH", path, body: patch, type: `application/${patchType}-patch+json` },
      create: { method: "POST", path: apiPath(resource, namespace), body: object },
      delete: { method: "DELETE", path, body: undefined },
    };
    const target = object ?? { apiVersion, kind, metadata: { name, namespace } };
    const step = await plan(resource, target, () => writes[action], steps.length > 0);
    steps.push(action === "delete" ? { ...step, diff: `-${step.title} is deleted` } : step);
  }
  return steps;
}
