import { defineConfig } from "@playwright/test";

// The logic that needs no browser. Playwright only compiles and runs these tests.
export default defineConfig({ workers: 1, reporter: "dot", outputDir: "../node_modules/.cache/unit" });
