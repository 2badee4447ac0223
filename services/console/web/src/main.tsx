import "./styles/base.css";
import "./styles/components.css";
import "./styles/cluster.css";
import "./styles/narrow.css";

import { render } from "preact";

import { signedOut, signIn, toError } from "./api";
import { App } from "./app";
import { navigate } from "./router";

const code = (): string | undefined => /^#login=(\w+)$/.exec(location.hash)?.[1];

async function start(): Promise<void> {
  const login = code();
  if (login) {
    navigate(location.pathname + location.search, { replace: true });
    await signIn(login).catch((error: unknown) => signedOut.set(toError(error).message));
  }
  render(<App />, document.body);
}

// A link may be pasted into a tab that shows the console.
addEventListener("hashchange", () => code() && location.reload());
void start();
