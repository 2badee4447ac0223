// The cluster under test, which the environment names.

import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { env } from "node:process";

// Tests in other network namespaces use the same address, by which kubectl names its discovery cache.
if (env.STATE) env.KUBECACHEDIR = `${env.STATE}-kubectl`;

const executablePath = ["/usr/bin/google-chrome", "/usr/bin/chromium"].find(existsSync);

export const launchOptions = { executablePath, args: ["--disable-gpu"] };

// An API server's metrics exceed the default buffer.
const OPTIONS = { encoding: "utf8", stdio: "pipe", maxBuffer: 64 << 20 };
const run = (binary, args, input) => execFileSync(binary, args, { input, ...OPTIONS }).trim();

export const kubectl = (args, input) => run(env.KUBECTL ?? "kubectl", args.split(" "), input);
export const trireme = (args) => run(env.TRIREME, [...args.split(" "), "--state-dir", env.STATE]);
export const loginLink = (flags = "") => trireme(`console --no-open ${flags}`.trim());
