// All watches and logs of a page share one WebSocket, because a browser opens only six HTTP connections to a host.
// services/console/src/streams.rs describes the messages.

import { ApiError, socket } from "./api";

const DATA = 0;
const ERROR = 2;
const HEADER_BYTES = 5;

interface Receiver {
  data: (bytes: Uint8Array) => void;
  end: (error?: ApiError) => void;
}

class Connection {
  private readonly socket = socket("/console/streams", []);
  private readonly receivers = new Map<number, Receiver>();
  private unsent: string[] = [];
  private lastId = 0;

  constructor() {
    this.socket.binaryType = "arraybuffer";
    this.socket.onopen = () => this.unsent.splice(0).forEach((command) => this.socket.send(command));
    this.socket.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => this.receive(data);
    this.socket.onclose = () => {
      shared = undefined;
      this.receivers.forEach((receiver) => receiver.end(new ApiError(502, "The connection to the console is lost.")));
    };
  }

  /** Returns the function that cancels the request. */
  open(path: string, accept: string | undefined, receiver: Receiver): () => void {
    const id = ++this.lastId;
    this.receivers.set(id, receiver);
    this.send({ id, path, accept });
    return () => this.receivers.delete(id) && this.send({ id });
  }

  private send(command: object): void {
    if (this.socket.readyState === WebSocket.OPEN) this.socket.send(JSON.stringify(command));
    else this.unsent.push(JSON.stringify(command));
  }

  private receive(message: ArrayBuffer): void {
    const header = new DataView(message);
    const receiver = this.receivers.get(header.getUint32(0));
    const content = new Uint8Array(message, HEADER_BYTES);
    if (header.getUint8(4) === DATA) return receiver?.data(content);
    this.receivers.delete(header.getUint32(0));
    if (header.getUint8(4) !== ERROR) return receiver?.end();
    const status = JSON.parse(new TextDecoder().decode(content)) as { code: number; message: string };
    receiver?.end(new ApiError(status.code, status.message));
  }
}

let shared: Connection | undefined;

interface Options {
  signal: AbortSignal;
  accept?: string;
  /** Gets the complete lines of each piece, and the start of the next line. The first call has none. */
  onLines: (lines: string[], rest: string) => void;
}

/** Reads a path below /k8s until it ends or the signal aborts. */
export function readLines(path: string, { signal, accept, onLines }: Options): Promise<void> {
  return new Promise((resolve, reject) => {
    if (signal.aborted) return resolve();
    const decoder = new TextDecoder();
    let rest = "";
    const data = (bytes: Uint8Array): void => {
      const lines = decoder.decode(bytes, { stream: true }).split("\n");
      lines[0] = rest + lines[0];
      rest = lines.pop() ?? "";
      onLines(lines, rest);
    };
    const abort = (): void => {
      cancel();
      resolve();
    };
    const end = (error?: ApiError): void => {
      signal.removeEventListener("abort", abort);
      if (error) reject(error);
      else resolve();
    };
    const cancel = (shared ??= new Connection()).open(path.replace(/^\/k8s/, ""), accept, { data, end });
    signal.addEventListener("abort", abort, { once: true });
  });
}
