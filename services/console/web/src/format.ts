/** An age as kubectl prints it. */
export function age(time: string, now: number): string {
  const seconds = Math.max(0, Math.floor((now - Date.parse(time)) / 1000));
  if (seconds < 120) return `${seconds}s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)}m`;
  return seconds < 172_800 ? `${Math.floor(seconds / 3600)}h` : `${Math.floor(seconds / 86_400)}d`;
}

const UNIT_SECONDS: Record<string, number> = { ms: 1e-3, s: 1, m: 60, h: 3600, d: 86_400, y: 31_536_000 };
const DURATION_PART = /(\d+(?:\.\d+)?)(ms|[smhdy])/g;
const DURATION = new RegExp(`^(0|(${DURATION_PART.source})+)$`);

/** The seconds of an age or a duration, such as `3m20s` or `1.5s`. Undefined for any other text. */
export function parseDuration(text: string): number | undefined {
  const parts = DURATION.test(text) ? [...text.matchAll(DURATION_PART)] : undefined;
  return parts?.reduce((sum, [, number, unit = ""]) => sum + Number(number) * (UNIT_SECONDS[unit] ?? 0), 0);
}

export const duration = (micros: number): string =>
  micros < 1e6 ? `${(micros / 1e3).toFixed(1)} ms` : `${(micros / 1e6).toFixed(2)} s`;

export const count = (number: number, noun: string): string =>
  `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;

const SUFFIXES: Record<string, number> = {
  n: 1e-9,
  u: 1e-6,
  m: 1e-3,
  k: 1e3,
  M: 1e6,
  G: 1e9,
  T: 1e12,
  P: 1e15,
  E: 1e18,
};
const BINARY_SUFFIXES = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

/** The value of a quantity, such as `500m`, `2Gi` or `1e3`. NaN for any other text. */
export function quantity(text: string): number {
  const [, number, suffix = ""] = /^([-+]?[\d.]+(?:[eE][-+]?\d+)?)([numkMGTPE]|[KMGTPE]i)?$/.exec(text) ?? [];
  return Number(number) * (SUFFIXES[suffix] ?? 1024 ** (BINARY_SUFFIXES.indexOf(suffix) + 1));
}

/** Shortens a request to its verb and resource, as in `PATCH pods/status`. */
export const spanName = (name: string): string =>
  name.replace(/ \/(api\/v1|apis\/[^/]+\/[^/]+)\/(namespaces\/\{namespace\}\/)?/, " ").replace("/{name}", "");

/** The class that colours a status such as a Pod's. */
export function tone(status: string): string {
  if (/^(Running|Ready|Active|Bound|Completed?|Available|True|Healthy|Synced|Succeeded)$/.test(status)) return "good";
  return /Err|BackOff|Fail|NotReady|OOM|Evicted|Invalid|Lost|Unknown|Degraded|Unhealthy/.test(status) ? "bad" : "warn";
}
