import type { JSX } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

import { runs, withoutEscapes } from "../../ansi";
import { send, toError } from "../../api";
import { Empty, Failure, Pending } from "../../components/states";
import { count } from "../../format";
import { href, useParameter } from "../../router";
import type { Pod } from "../../types";
import { type Line, LogBuffer, mergeLogs } from "./log-lines";
import { MAX_PODS, type Source, useLogs } from "./log-stream";
import { byRelevance, chooseContainer, containersOf, Picker, podPath } from "./pod-picker";

const FIRST_LINES = 1000;
const MAX_LINES = 100_000;

function Toggle({ label, parameter }: { label: string; parameter: string }): JSX.Element {
  const [value, set] = useParameter(parameter);
  return (
    <label>
      <input type="checkbox" checked={value !== ""} onChange={() => set(value ? "" : "1")} /> {label}
    </label>
  );
}

/** `isWorkload` offers the merged logs of all Pods, and starts with them. */
export function Logs({ pods, isWorkload }: { pods: Pod[]; isWorkload: boolean }): JSX.Element {
  const [podName, setPod] = useParameter("pod");
  const [containerName, setContainer] = useParameter("container");
  const [previous] = useParameter("previous");
  const single = pods.find((pod) => pod.metadata.name === podName);
  const candidates = useMemo(() => (single ? [single] : byRelevance(pods)), [single, pods]);
  const [first] = candidates;
  if (!first) return <Empty title="It has no Pods" />;
  const container = chooseContainer(
    candidates.find((pod) => containersOf(pod).includes(containerName)) ?? first,
    containerName,
  );
  const chosen = candidates.filter((pod) => containersOf(pod).includes(container));
  const query = { container, previous: previous && "true" };
  const sources = chosen
    .slice(0, MAX_PODS)
    .map((pod): Source => [pod.metadata.name, href(`${podPath(pod)}/log`, query)]);
  const names = pods.map((pod) => pod.metadata.name);
  const pickers = (
    <>
      {isWorkload && (
        <Picker label="Pod" value={single ? podName : ""} options={names} all="All Pods" onChange={setPod} />
      )}
      <Picker
        label="Container"
        value={container}
        options={[...new Set(candidates.flatMap(containersOf))]}
        onChange={setContainer}
      />
      {chosen.length > MAX_PODS && <span class="muted">{`${MAX_PODS} of ${chosen.length} Pods are shown.`}</span>}
    </>
  );
  return (
    <div class="streams" key={`${single?.metadata.uid} ${container} ${previous}`}>
      <View sources={sources} container={container} isMerged={isWorkload && !single} pickers={pickers} />
    </div>
  );
}

const format = (lines: Line[], timestamps: string): string[] =>
  lines.map(({ time, text }) => (timestamps ? `${time} ${text}` : text));

/** A single log is saved as the container wrote it. A Pod whose log cannot be read is named in the file. */
async function wholeLog(sources: Source[], isMerged: boolean, timestamps: string): Promise<Blob> {
  if (!isMerged) return (await send(href(sources[0]?.[1] ?? "", { timestamps: timestamps && "true" }))).blob();
  const read = async ([pod, url]: Source): Promise<[string, Line[]]> => {
    const buffer = new LogBuffer(Infinity, Infinity);
    const failed = (error: unknown): string => `(${toError(error).message})\n`;
    const lines = (await send(href(url, { timestamps: "true" })).then((it) => it.text(), failed)).split("\n");
    buffer.add(lines.slice(0, -1), lines.at(-1) ?? "");
    return [pod, buffer.all()];
  };
  const merged = mergeLogs(await Promise.all(sources.map(read)), true);
  return new Blob(format(merged, timestamps).map((line) => `${withoutEscapes(line)}\n`));
}

interface Props {
  sources: Source[];
  container: string;
  isMerged: boolean;
  pickers: JSX.Element;
}

function View({ sources, container, isMerged, pickers }: Props): JSX.Element {
  const [previous] = useParameter("previous");
  const [timestamps] = useParameter("timestamps");
  const [search, setSearch] = useParameter("q");
  const [tailLines, setTailLines] = useState(FIRST_LINES);
  const [failure, setFailure] = useState("");
  const view = useRef<HTMLPreElement>(null);
  const isAtEnd = useRef(true);
  const logs = useLogs(sources, tailLines, !previous);
  const lines = useMemo(
    () =>
      mergeLogs(
        logs.map((log) => [log.pod, log.lines ?? []]),
        isMerged,
      ),
    [logs, isMerged],
  );
  const shown = useMemo(() => {
    const matches = (line: string): boolean => withoutEscapes(line).toLowerCase().includes(search.toLowerCase());
    const all = format(lines, timestamps);
    return runs((search ? all.filter(matches) : all).join("\n"));
  }, [lines, timestamps, search]);
  useLayoutEffect(() => {
    if (isAtEnd.current) view.current?.scrollTo(0, view.current.scrollHeight);
  });
  const save = async (): Promise<void> => {
    const url = URL.createObjectURL(await wholeLog(sources, isMerged, timestamps));
    const download = `${isMerged ? "" : `${sources[0]?.[0]}-`}${container}.log`;
    Object.assign(document.createElement("a"), { href: url, download }).click();
    URL.revokeObjectURL(url);
    setFailure("");
  };
  const hasOpened = logs.some((log) => log.lines);
  const errors = logs.flatMap(({ pod, error }) => (error && hasOpened ? [`${pod}: ${error.message}`] : []));
  return (
    <>
      <div class="controls">
        {pickers}
        <input
          type="search"
          aria-label="Filter lines"
          placeholder="Filter lines"
          value={search}
          onInput={(event) => setSearch(event.currentTarget.value)}
        />
        <Toggle label="Previous run" parameter="previous" />
        <Toggle label="Timestamps" parameter="timestamps" />
        <button
          disabled={!hasOpened}
          onClick={() => void save().catch((error: unknown) => setFailure(toError(error).message))}
        >
          Download
        </button>
        {logs.some((log) => log.isCut) && (
          <span class="muted">
            Lines earlier than the last {count(lines.length, "line")} are not shown or searched.{" "}
            {tailLines < MAX_LINES && <button onClick={() => setTailLines(tailLines * 10)}>Load earlier lines</button>}
          </span>
        )}
      </div>
      <Failure message={failure} />
      {errors[0] && <p class="muted">{errors[0] + (errors[1] ? `, and ${errors.length - 1} more` : "")}</p>}
      <div class="output">
        {!hasOpened ? (
          <Pending error={logs.find((log) => log.error)?.error} />
        ) : lines.length === 0 ? (
          <Empty title="The container has logged nothing" />
        ) : (
          <pre
            ref={view}
            class="log"
            role="log"
            aria-label="Log"
            aria-live="off"
            tabIndex={0}
            onScroll={({ currentTarget: it }) =>
              (isAtEnd.current = it.scrollHeight - it.scrollTop - it.clientHeight < 20)
            }
          >
            {shown.map((run) => (run.color ? <span class={run.color}>{run.text}</span> : run.text))}
          </pre>
        )}
      </div>
    </>
  );
}
