import { FitAddon } from "@xterm/addon-fit";
import { Terminal as Xterm } from "@xterm/xterm";
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { socket } from "../../api";
import { Empty } from "../../components/states";
import { nonce } from "../../nonce";
import { PODS, useIsAllowed } from "../../rights";
import { useParameter } from "../../router";
import type { Pod } from "../../types";
import { DebugDialog } from "./debug";
import { byRelevance, chooseContainer, containersOf, Picker, podPath } from "./pod-picker";

/** The channels of Kubernetes' streaming protocol. */
const [STDIN, STATUS, RESIZE] = [0, 3, 4];

const NO_COMMAND = "The image does not have this command. A debug container brings its own shell and tools.";

/** Splits a command at the spaces that are not quoted. */
const splitWords = (command: string): string[] =>
  (command.match(/(?:"[^"]*"|'[^']*'|\S)+/g) ?? []).map((word) => word.replace(/"([^"]*)"|'([^']*)'/g, "$1$2"));

/** xterm.js has no option for a nonce, and creates its style sheets while it opens. */
function openWithNonce(terminal: Xterm, element: HTMLElement): void {
  const create = document.createElement.bind(document);
  document.createElement = (tag: string) => Object.assign(create(tag), { nonce });
  try {
    terminal.open(element);
  } finally {
    Reflect.deleteProperty(document, "createElement");
  }
}

/** Runs a command until the returned function is called. */
function attach(element: HTMLElement, url: string): () => void {
  const theme = { background: "#10141b", foreground: "#e3e8ef" };
  const fontFamily = getComputedStyle(element).fontFamily;
  const terminal = new Xterm({
    fontFamily,
    fontSize: 13,
    theme,
    screenReaderMode: true,
  });
  const [fit, stream] = [new FitAddon(), socket(url, ["v4.channel.k8s.io"])];
  const write = (channel: number, text: string): void => {
    if (stream.readyState === WebSocket.OPEN)
      stream.send(Uint8Array.from([channel, ...new TextEncoder().encode(text)]));
  };
  const resize = (): void => {
    // It is hidden while another tab of the page is shown.
    if (element.clientHeight === 0) return;
    fit.fit();
    write(RESIZE, JSON.stringify({ Width: terminal.cols, Height: terminal.rows }));
  };
  terminal.loadAddon(fit);
  openWithNonce(terminal, element);
  let typedAhead = "";
  terminal.onData((text) => (stream.readyState === WebSocket.CONNECTING ? (typedAhead += text) : write(STDIN, text)));
  // Tab belongs to the shell, so this is the keyboard's way out. The browser pastes on Ctrl+V.
  terminal.attachCustomKeyEventHandler(
    ({ key, shiftKey, ctrlKey }) => !((key === "Tab" && shiftKey) || (key === "v" && ctrlKey)),
  );
  terminal.focus();
  let ending = "The connection was refused. The container must be running, and you need permission for pods/exec.";
  stream.binaryType = "arraybuffer";
  stream.onopen = () => {
    ending = "The connection has closed.";
    resize();
    if (typedAhead) write(STDIN, typedAhead);
  };
  stream.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => {
    const bytes = new Uint8Array(data);
    if (bytes[0] !== STATUS) return terminal.write(bytes.subarray(1));
    if (bytes.length === 1) return;
    ending =
      (JSON.parse(new TextDecoder().decode(bytes.subarray(1))) as { message?: string }).message ??
      "The command has exited.";
    if (/executable file not found|no such file/.test(ending)) ending = NO_COMMAND;
  };
  stream.onclose = () => terminal.write(`\r\n[${ending}]\r\n`);
  const observer = new ResizeObserver(resize);
  observer.observe(element);
  return () => {
    observer.disconnect();
    stream.onclose = null;
    stream.close();
    terminal.dispose();
  };
}

/** A command and its container. It keeps running when the Pods change. */
interface Run {
  pod: Pod;
  container: string;
  words: string[];
}

/** The command is not in the URL, so that no link can run one. */
export function Terminal({ pods }: { pods: Pod[] }): JSX.Element {
  const [podName, setPod] = useState(useParameter("pod")[0]);
  const [containerName, setContainer] = useState(useParameter("container")[0]);
  const [run, setRun] = useState<Run>();
  const [isAdding, setAdding] = useState(false);
  const [starting, setStarting] = useState("");
  const screen = useRef<HTMLDivElement>(null);
  const pod = pods.find((it) => it.metadata.name === podName) ?? byRelevance(pods)[0];
  const subject = { resource: PODS, namespace: pod?.metadata.namespace, name: pod?.metadata.name };
  const mayRun = useIsAllowed(subject, "create", "exec");
  const mayDebug = useIsAllowed(subject, "patch", "ephemeralcontainers");
  const state = pod?.status?.ephemeralContainerStatuses?.find((it) => it.name === starting)?.state;
  useEffect(() => {
    if (!pod || !state?.running) return;
    setRun({ pod, container: starting, words: ["sh"] });
    setStarting("");
  }, [pod, starting, state]);
  useEffect(() => {
    if (!run || !screen.current) return;
    const query = new URLSearchParams({ container: run.container, stdin: "true", stdout: "true", tty: "true" });
    run.words.forEach((word) => query.append("command", word));
    return attach(screen.current, `${podPath(run.pod)}/exec?${query}`);
  }, [run]);
  if (!pod) return <Empty title="It has no Pods" />;
  const container = chooseContainer(pod, containerName);
  const { reason, message } = state?.waiting ?? state?.terminated ?? {};
  const start = (name: string): void => {
    setPod(pod.metadata.name);
    setContainer(name);
    setRun(undefined);
    setStarting(name);
  };
  return (
    <>
      <form
        class="controls"
        onSubmit={(event) => {
          event.preventDefault();
          setPod(pod.metadata.name);
          setStarting("");
          setRun({ pod, container, words: splitWords(String(new FormData(event.currentTarget).get("command"))) });
        }}
      >
        <Picker label="Pod" value={pod.metadata.name} options={pods.map((it) => it.metadata.name)} onChange={setPod} />
        <Picker label="Container" value={container} options={containersOf(pod)} onChange={setContainer} />
        <input name="command" aria-label="Command" defaultValue="sh" required />
        <button class="primary" disabled={!mayRun}>
          Run
        </button>
        {mayDebug && mayRun && (
          <button type="button" onClick={() => setAdding(true)}>
            Debug container
          </button>
        )}
        {run && <span class="muted">{`Running in ${run.container} of ${run.pod.metadata.name}`}</span>}
      </form>
      <div class="output">
        {run ? (
          <div class="screen" ref={screen} />
        ) : starting ? (
          <Empty title={state?.terminated ? `${starting} has exited` : `Starting ${starting}…`}>
            {[reason, message].filter(Boolean).join(": ")}
          </Empty>
        ) : (
          <Empty title="Run a command in the container">
            {mayRun ? "Shift+Tab leaves the terminal." : "You need the permission to create pods/exec."}
          </Empty>
        )}
      </div>
      {isAdding && <DebugDialog pod={pod} target={container} onAdded={start} onClose={() => setAdding(false)} />}
    </>
  );
}
