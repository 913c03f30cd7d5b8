import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { defineConfig } from "@playwright/test";

/** The system's Chromium. The tests download no browser. */
function chromium() {
  const candidates = (process.env.PATH ?? "").split(delimiter).map((folder) => join(folder, "chromium"));
  const program = process.env.CHROMIUM ?? candidates.find(existsSync);
  if (!program) throw new Error("chromium is not on PATH; install it, or set CHROMIUM to the browser's path");
  return program;
}

export default defineConfig({
  outputDir: process.env.CONSOLE_OUTPUT ?? "../../target/console",
  reporter: "list",
  forbidOnly: Boolean(process.env.CI),
  // Each test starts its own nodes, which miss their deadlines if several browsers compete for the CPU.
  workers: 1,
  timeout: 180_000,
  expect: { timeout: 30_000 },
  use: {
    actionTimeout: 30_000,
    viewport: { width: 1440, height: 900 },
    locale: "en-US",
    timezoneId: "UTC",
    contextOptions: { reducedMotion: "reduce" },
    screenshot: "only-on-failure",
    launchOptions: {
      executablePath: chromium(),
      args: [
        "--disable-gpu",
        "--disable-quic",
        "--no-first-run",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-sync",
        // The console must work without a network.
        "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
      ],
    },
  },
});
