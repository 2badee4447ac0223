// What the browser tests share.

import { readFileSync } from "node:fs";
import { URL } from "node:url";

import AxeBuilder from "@axe-core/playwright";
import { expect, test as base } from "@playwright/test";

import { loginLink } from "./cluster.js";

export const WEB = readFileSync(new URL("../../../../examples/web.yaml", import.meta.url), "utf8");

/** A test fails on an exception, a violation of the security policy, or a request to another host. */
export const test = base.extend({
  page: async ({ page }, run) => {
    const problems = [];
    page.on("pageerror", (error) => problems.push(error.stack));
    page.on("console", (message) => /Content Security Policy/.test(message.text()) && problems.push(message.text()));
    page.on("request", (request) => new URL(request.url()).hostname === "127.0.0.1" || problems.push(request.url()));
    await run(page);
    expect(problems).toEqual([]);
  },
});

/** Returns a function that opens a path. */
export async function signIn(page, link = loginLink()) {
  await page.goto(link);
  await expect(button(page, "Sign out")).toBeVisible();
  return (path) => page.goto(new URL(path, link).href);
}

export const button = (scope, name) => scope.getByRole("button", { name, exact: true });
export const link = (scope, name) => scope.getByRole("link", { name, exact: true });
export const region = (page, name) => page.getByRole("region", { name, exact: true });

export async function expectAccessible(page, colorScheme = "light") {
  await page.emulateMedia({ colorScheme });
  const { violations } = await new AxeBuilder({ page }).analyze();
  const serious = violations.filter(({ impact }) => ["serious", "critical"].includes(impact));
  expect(serious.map(({ id, nodes }) => [id, nodes[0].html, nodes[0].failureSummary])).toEqual([]);
}

export async function write(page, text, verb) {
  await page.context().grantPermissions(["clipboard-write"]);
  await page.evaluate((text) => globalThis.navigator.clipboard.writeText(text), text);
  await page.getByRole("textbox", { name: "YAML" }).press("ControlOrMeta+a");
  await page.keyboard.press("ControlOrMeta+v");
  await button(page, "Review").click();
  await expect(button(page.getByRole("dialog"), verb)).toBeEnabled();
  const diff = await page.getByRole("dialog").innerText();
  await button(page.getByRole("dialog"), verb).click();
  return diff;
}
