// Requests to the console's server. It forwards those below /k8s to the API server, as the signed-in user.

import { fromJson, toJson } from "./json";
import { Store } from "./store";

export const ACCESS_REVIEWS = "/k8s/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const TOKEN_KEY = "trireme.session";
const WRITE_KEY = "trireme.last-write";
const UNREACHABLE = 502;

export class ApiError extends Error {
  constructor(
    readonly code: number,
    message: string,
    readonly causes: { reason?: string; message?: string; field?: string }[] = [],
  ) {
    super(message);
  }
}

interface Status {
  message?: string;
  details?: { causes?: ApiError["causes"] };
}

export const connected = new Store(true);
/** Why the user is not signed in, or null if they are. */
export const signedOut = new Store<string | null>(null);

export interface Options {
  method?: string;
  body?: unknown;
  headers?: Record<string, string>;
  signal?: AbortSignal;
}

let token = localStorage.getItem(TOKEN_KEY) ?? "";
// Another tab has signed in or out, perhaps as another user.
addEventListener("storage", ({ key }) => key === TOKEN_KEY && location.reload());

/** When any tab last changed the cluster, in milliseconds. */
export const lastWrite = (): number => Number(localStorage.getItem(WRITE_KEY));

const isWrite = (path: string, method = "GET"): boolean =>
  method !== "GET" && path.startsWith("/k8s/") && path !== ACCESS_REVIEWS && !path.includes("dryRun=All");

export async function send(path: string, { method, body, headers, signal }: Options = {}): Promise<Response> {
  const response = await fetch(path, {
    method,
    signal,
    body: typeof body === "string" || body === undefined ? body : toJson(body),
    headers: { authorization: `Bearer ${token}`, "content-type": "application/json", ...headers },
  }).catch(() => null);
  signal?.throwIfAborted();
  connected.set(response !== null && response.status !== UNREACHABLE);
  if (!response) throw new ApiError(UNREACHABLE, "The console's server is unreachable.");
  if (response.ok && isWrite(path, method)) localStorage.setItem(WRITE_KEY, String(Date.now()));
  if (response.ok) return response;
  const text = await response.text();
  const isStatus = response.headers.get("content-type")?.includes("json");
  const status = isStatus ? (JSON.parse(text) as Status) : { message: text };
  const message = status.message ?? response.statusText;
  if (response.status === 401) signedOut.set(message);
  throw new ApiError(response.status, message, status.details?.causes);
}

export async function request<T>(path: string, options?: Options): Promise<T> {
  return fromJson<T>(await (await send(path, options)).text());
}

export function socket(path: string, protocols: string[]): WebSocket {
  return new WebSocket(location.origin.replace("http", "ws") + path, [`trireme.session.${token}`, ...protocols]);
}

export async function signIn(code: string): Promise<void> {
  const session = await request<{ token: string }>("/console/session", { method: "POST", body: code });
  if (token) await send("/console/session", { method: "DELETE" });
  token = session.token;
  localStorage.setItem(TOKEN_KEY, token);
}

export async function signOut(): Promise<void> {
  await send("/console/session", { method: "DELETE" }).catch(() => undefined);
  localStorage.removeItem(TOKEN_KEY);
  sessionStorage.clear();
  signedOut.set("You have signed out.");
}

export const toError = (error: unknown): ApiError =>
  error instanceof ApiError ? error : new ApiError(0, error instanceof Error ? error.message : String(error));

/** Resolves after the delay, or as soon as the signal aborts. */
export function sleep(milliseconds: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) return resolve();
    const done = (): void => {
      clearTimeout(timer);
      signal.removeEventListener("abort", done);
      resolve();
    };
    const timer = setTimeout(done, milliseconds);
    signal.addEventListener("abort", done);
  });
}
