import { FitAddon } from "@xterm/addon-fit";
import { Terminal as Xterm } from "@xterm/xterm";
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { socket } from "../../api";
import { Empty } from "../../components/states";
import { nonce } from "../../nonce";
import type { Stream } from "./pod-picker";

/** The channels of Kubernetes' streaming protocol. */
const [STDIN, STATUS, RESIZE] = [0, 3, 4];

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

/** The command is not in the URL, so that no link can run one. */
export function Terminal({ path, container, pickers }: Stream): JSX.Element {
  const [run, setRun] = useState<{ words: string[] }>();
  const screen = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (!run || !screen.current) return;
    const query = new URLSearchParams({ container, stdin: "true", stdout: "true", tty: "true" });
    run.words.forEach((word) => query.append("command", word));
    return attach(screen.current, `${path}/exec?${query}`);
  }, [run, path, container]);
  return (
    <>
      <form
        class="controls"
        onSubmit={(event) => {
          event.preventDefault();
          setRun({ words: splitWords(String(new FormData(event.currentTarget).get("command"))) });
        }}
      >
        {pickers}
        <input name="command" aria-label="Command" defaultValue="sh" required />
        <button class="primary">Run</button>
      </form>
      <div class="output">
        {run ? (
          <div class="screen" ref={screen} />
        ) : (
          <Empty title="Run a command in the container">Shift+Tab leaves the terminal.</Empty>
        )}
      </div>
    </>
  );
}
