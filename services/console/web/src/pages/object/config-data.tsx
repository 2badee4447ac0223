import type { JSX } from "preact";

import { Card } from "../../components/bits";
import { Empty } from "../../components/states";
import { count } from "../../format";
import type { ConfigMap } from "../../types";

export function ConfigData({ configMap }: { configMap: ConfigMap }): JSX.Element {
  const texts = Object.entries(configMap.data ?? {});
  const binaries = Object.entries(configMap.binaryData ?? {});
  return (
    <Card title="Data">
      {texts.length + binaries.length === 0 && <Empty title="No data" />}
      <dl class="data">
        {texts.map(([key, value]) => (
          <div key={key}>
            <dt>{key}</dt>
            <dd>{value ? <pre tabIndex={0}>{value}</pre> : <span class="muted">Empty</span>}</dd>
          </div>
        ))}
        {binaries.map(([key, base64]) => (
          <div key={key}>
            <dt>{key}</dt>
            <dd class="muted">{count(atob(base64 ?? "").length, "byte")} of binary data</dd>
          </div>
        ))}
      </dl>
    </Card>
  );
}
