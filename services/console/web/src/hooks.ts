import { useEffect, useRef, useState } from "preact/hooks";

import { ApiError, lastWrite, request, sleep, toError } from "./api";

/** The shortest time between two requests for the same result. */
const MIN_INTERVAL = 1000;
/** A slow request is repeated less often, so that it takes at most this share of the time. */
const DUTY_CYCLE = 0.2;
const TICK = 250;

export interface Result<T> {
  data?: T;
  error?: ApiError;
}

/** The time from the start of one request to the next, in milliseconds, or a function of that start. */
type Interval = number | ((started: number) => number);

/** Is due at once after a write, and then ever less often, since controllers need a while to act on the write. */
export const soonerAfterWrite =
  (interval: number): Interval =>
  (started) =>
    Math.min(interval, (started - lastWrite()) / 2);

/** Fetches what has no watch: again when `trigger` changes, after `interval`, and soon after a failure. */
export function useResult<T>(path: string | undefined, interval: Interval = Infinity, trigger?: unknown): Result<T> {
  const [result, setResult] = useState<Result<T>>({});
  const latest = useRef({ trigger, interval });
  latest.current = { trigger, interval };
  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    const run = async (path: string): Promise<void> => {
      while (!signal.aborted) {
        const [started, seen] = [Date.now(), latest.current.trigger];
        let hasFailed = false;
        try {
          const data = await request<T>(path, { signal });
          if (!signal.aborted) setResult({ data });
        } catch (thrown) {
          const error = toError(thrown);
          hasFailed = error.code >= 500;
          if (!signal.aborted) setResult((previous) => (hasFailed ? { ...previous, error } : { error }));
        }
        await sleep(Math.max(MIN_INTERVAL, (Date.now() - started) / DUTY_CYCLE), signal);
        const isDue = (): boolean => {
          const { trigger, interval } = latest.current;
          const delay = typeof interval === "number" ? interval : interval(started);
          return hasFailed || trigger !== seen || Date.now() - started >= delay;
        };
        while (!signal.aborted && (document.hidden || !isDue())) await sleep(TICK, signal);
      }
    };
    setResult({});
    if (path) void run(path);
    return () => controller.abort();
  }, [path]);
  return result;
}

/** The time in milliseconds, updated every second. */
export function useNow(): number {
  const [now, setNow] = useState(Date.now());
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  return now;
}

/** Loads code that the first screen does not need. */
export function useModule<T>(load: () => Promise<T>): T | undefined {
  const [module, setModule] = useState<T>();
  const first = useRef(load);
  useEffect(() => {
    const controller = new AbortController();
    const attempt = (): void => {
      if (!controller.signal.aborted) first.current().then(setModule, () => setTimeout(attempt, MIN_INTERVAL));
    };
    attempt();
    return () => controller.abort();
  }, []);
  return module;
}
