import type { ComponentChildren, JSX } from "preact";

import type { ApiError } from "../api";

export const Loading = ({ label }: { label?: string }): JSX.Element => (
  <p class="state loading" role="status">
    {label || "Loading…"}
  </p>
);

export const Empty = ({ title, children }: { title: string; children?: ComponentChildren }): JSX.Element => (
  <div class="state">
    <strong>{title}</strong>
    {children && <p>{children}</p>}
  </div>
);

/** Stands in for data that has not arrived, or will not. */
export function Pending({ error }: { error?: ApiError }): JSX.Element {
  if (!error) return <Loading />;
  if (error.message.trim() === "404 page not found") return <Empty title="This cluster does not offer this" />;
  const titles: Record<number, string> = { 403: "You do not have permission to see this", 404: "Not found" };
  return <Empty title={titles[error.code] ?? "This is unavailable"}>{error.message}</Empty>;
}

export const Failure = ({ message }: { message?: string }): JSX.Element | null =>
  message ? (
    <p class="failure" role="alert">
      {message}
    </p>
  ) : null;
