import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { connected, signedOut, signOut, toError } from "./api";
import { SearchBox } from "./components/search-box";
import { Empty, Loading } from "./components/states";
import { Actors } from "./pages/actors";
import { Applies } from "./pages/applies";
import { Apply } from "./pages/apply";
import { ObjectPage } from "./pages/object/page";
import { Overview } from "./pages/overview";
import { Resources } from "./pages/resources";
import { Timeline } from "./pages/timeline";
import { href, navigate, useLocation } from "./router";
import { findResource, loadSession, type Session, SessionContext, useNamespace, useSession } from "./session";
import { useStore } from "./store";
import { useObserver } from "./timeline/observed";
import { useTable } from "./watch";

const SECTIONS = [
  ["", "Overview"],
  ["applies", "Applies"],
  ["resources", "Resources"],
  ["timeline", "Timeline"],
  ["actors", "Actors"],
] as const;
const THEME_KEY = "trireme.theme";
const RETRY_DELAY = 2000;

export function App(): JSX.Element {
  const reason = useStore(signedOut);
  const [session, setSession] = useState<Session>();
  const [failure, setFailure] = useState("");
  useEffect(() => {
    const load = (): void => {
      if (signedOut.value !== null) return;
      loadSession().then(setSession, (error: unknown) => {
        setFailure(toError(error).message);
        setTimeout(load, RETRY_DELAY);
      });
    };
    load();
  }, []);
  if (reason === null && session) {
    return (
      <SessionContext.Provider value={session}>
        <Shell />
      </SessionContext.Provider>
    );
  }
  return (
    <main class="splash">
      <img src="/assets/icon.svg" alt="" width={56} height={56} />
      <h1>{reason === null ? "Trireme" : "Sign in to Trireme"}</h1>
      {reason === null ? (
        <Loading label={failure && `${failure} Trying again…`} />
      ) : (
        <>
          <p>{reason} This command prints a link that signs in the user of your kubeconfig:</p>
          <pre>trireme console</pre>
        </>
      )}
    </main>
  );
}

function Shell(): JSX.Element {
  const { pathname, searchParams } = useLocation();
  const [section = "", ...rest] = pathname.slice(1).split("/").map(decodeSegment);
  const ns = searchParams.get("ns") ?? "";
  const isConnected = useStore(connected);
  const { cluster, user, hasRecorder } = useSession();
  useObserver();
  const main = useRef<HTMLElement>(null);
  useEffect(() => {
    const title = SECTIONS.find(([path]) => path === section)?.[1] ?? "Apply";
    document.title = `${decodeSegment(pathname.split("/").at(3) ?? title)} · ${cluster}`;
    // As after loading a page, unless the link that was used is still there.
    if (document.activeElement === document.body) main.current?.focus();
  }, [pathname, section, cluster]);
  return (
    <>
      <header class="top">
        <a class="brand" href={href("/", { ns })}>
          <img src="/assets/icon.svg" alt="" width={24} height={24} />{" "}
          <span title={`The cluster ${cluster}`}>{cluster}</span>
        </a>
        <nav aria-label="Main">
          {SECTIONS.filter(([path]) => hasRecorder || path !== "applies").map(([path, label]) => (
            <a href={href(`/${path}`, { ns })} aria-current={path === section ? "page" : undefined}>
              {label}
            </a>
          ))}
        </nav>
        <SearchBox />
        <NamespacePicker />
        <a class="button primary" href={href("/apply", { ns })}>
          Apply YAML
        </a>
        <ThemeSwitch />
        <span class="user">{user}</span>
        <button onClick={() => void signOut()}>Sign out</button>
      </header>
      <div role="status">
        {!isConnected && <p class="banner">Disconnected from the cluster. What you see may be old. Reconnecting…</p>}
      </div>
      <main ref={main} tabIndex={-1}>
        <Page section={section} rest={rest} />
      </main>
    </>
  );
}

function decodeSegment(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function Page({ section, rest: [first, second] }: { section: string; rest: string[] }): JSX.Element {
  const { resources, hasRecorder } = useSession();
  const namespace = useNamespace();
  if (section === "") return <Overview />;
  if (section === "applies" && !hasRecorder)
    return <Empty title="This cluster records no traces">They need Trireme's recorder.</Empty>;
  if (section === "applies") return <Applies id={first} />;
  if (section === "timeline") return <Timeline />;
  if (section === "actors") return <Actors service={first} />;
  if (section === "apply") return <Apply />;
  const resource = section === "resources" ? findResource(resources, first || "pods") : undefined;
  if (!resource) return <Empty title="There is no such page">If its kind is new to the cluster, reload.</Empty>;
  if (!second) return <Resources resource={resource} />;
  const target = { resource, name: second, namespace: resource.namespaced ? namespace : "" };
  return <ObjectPage key={`${first}/${namespace}/${second}`} target={target} />;
}

function NamespacePicker(): JSX.Element {
  const { pathname } = useLocation();
  const [namespace, { isClusterWide }] = [useNamespace(), useSession()];
  const { items, error } = useTable("/k8s/api/v1/namespaces");
  // An object is in one namespace, so its list is shown instead.
  const select = (ns: string): void => navigate(href(pathname.split("/").slice(0, 3).join("/"), { ns }));
  if (error?.code === 403) {
    const onChange = (event: { currentTarget: HTMLInputElement }): void => select(event.currentTarget.value.trim());
    return (
      <input key={namespace} class="namespace" aria-label="Namespace" defaultValue={namespace} onChange={onChange} />
    );
  }
  const names = new Set([...(items ?? []).map((row) => row.metadata.name), namespace].filter(Boolean).sort());
  return (
    <select
      class="namespace"
      aria-label="Namespace"
      value={namespace}
      onChange={(event) => select(event.currentTarget.value)}
    >
      {isClusterWide && <option value="">All namespaces</option>}
      {[...names].map((name) => (
        <option key={name} value={name}>
          {name}
        </option>
      ))}
    </select>
  );
}

function ThemeSwitch(): JSX.Element {
  const [chosen, setChosen] = useState(localStorage.getItem(THEME_KEY));
  const isDark = chosen ? chosen === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  useEffect(() => {
    if (!chosen) return;
    document.documentElement.style.colorScheme = chosen;
    localStorage.setItem(THEME_KEY, chosen);
  }, [chosen]);
  return (
    <button
      aria-label={`Use the ${isDark ? "light" : "dark"} theme`}
      onClick={() => setChosen(isDark ? "light" : "dark")}
    >
      ◐
    </button>
  );
}
