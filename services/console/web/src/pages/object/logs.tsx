import type { JSX } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

import { runs, withoutEscapes } from "../../ansi";
import { send, toError } from "../../api";
import { Empty, Failure, Pending } from "../../components/states";
import { count } from "../../format";
import { href, useParameter } from "../../router";
import { isCut, useLog } from "./log-stream";
import type { Stream } from "./pod-picker";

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

async function download(url: string, name: string): Promise<void> {
  const blob = await (await send(url)).blob();
  const link = Object.assign(document.createElement("a"), { href: URL.createObjectURL(blob), download: name });
  link.click();
  URL.revokeObjectURL(link.href);
}

export function Logs({ path, container, pickers }: Stream): JSX.Element {
  const [previous] = useParameter("previous");
  const [timestamps] = useParameter("timestamps");
  const [search, setSearch] = useParameter("q");
  const [tailLines, setTailLines] = useState(FIRST_LINES);
  const [failure, setFailure] = useState("");
  const view = useRef<HTMLPreElement>(null);
  const isAtEnd = useRef(true);
  const whole = href(`${path}/log`, { container, previous: previous && "true", timestamps: timestamps && "true" });
  const { text, error } = useLog(href(whole, { tailLines }), !previous);
  const shown = useMemo(() => {
    const matches = (line: string): boolean => withoutEscapes(line).toLowerCase().includes(search.toLowerCase());
    return runs((search ? text?.split("\n").filter(matches).join("\n") : text) ?? "");
  }, [text, search]);
  useLayoutEffect(() => {
    if (isAtEnd.current) view.current?.scrollTo(0, view.current.scrollHeight);
  });
  const save = (): void => {
    download(whole, `${path.split("/").at(-1)}-${container}.log`).then(
      () => setFailure(""),
      (error: unknown) => setFailure(toError(error).message),
    );
  };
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
        <button onClick={save}>Download</button>
        {text !== undefined && isCut(text, tailLines) && (
          <span class="muted">
            Lines earlier than the last {count(text.split("\n").length - 1, "line")} are not shown or searched.{" "}
            {tailLines < MAX_LINES && <button onClick={() => setTailLines(tailLines * 10)}>Load earlier lines</button>}
          </span>
        )}
      </div>
      <Failure message={failure} />
      <div class="output">
        {text === undefined ? (
          <Pending error={error} />
        ) : text === "" ? (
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
