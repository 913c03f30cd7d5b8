// Reports a lost connection, quorum or node, and the pause of a restored cluster, above every page.

import { h, update, withCode } from "../lib/dom.js";
import * as fmt from "../lib/format.js";
import { link } from "../ui/layout.js";
import { notice } from "../ui/states.js";
import { alternatives, failOver } from "./failover.js";
import { onLive } from "./live.js";

/** @typedef {import("./live.js").LiveState} LiveState */
/** @typedef {{tone: "warn" | "bad", title: string, text: import("../lib/dom.js").Child}} Problem */

const PAUSE =
  "It runs no jobs and sends no alerts. Unless this is a drill, stop the original cluster and run `tollgate cluster resume`.";

/** @param {HTMLElement} banner */
export function watchConnection(banner) {
  let outage = new AbortController();
  onLive((state) => {
    const problem = problemOf(state);
    document.body.dataset.link = state.link;
    document.body.classList.toggle("outdated", state.link !== "live" && Boolean(state.receivedAt));
    update(
      banner,
      problem && notice(problem.tone, problem.title, problem.text),
      state.overview?.paused && notice("warn", "The cluster is paused since its restore", withCode(PAUSE)),
    );

    outage.abort();
    if (state.link === "lost") failOver(state.overview, (outage = new AbortController()).signal);
  });
}

/** Returns the most severe problem, if any. @param {LiveState} state @returns {Problem | undefined} */
export function problemOf({ link, overview, health, receivedAt }) {
  if (link === "lost") {
    const age = receivedAt && `The data below is from ${fmt.time(receivedAt)} and is not current. `;
    const others = alternatives(overview).map(({ id, url }) => [" ", h("a", { href: url.href }, `Open node ${id}`)]);
    return { tone: "bad", title: "Connection lost", text: [age, "Reconnecting…", others] };
  }
  if (overview) return clusterProblem(overview);
  if (!health || health.status === "ok") return undefined;

  const details = Object.values(health.components).flatMap((component) => component.detail ?? []);
  const text = [h("span.sentence", withCode(details.join("; "))), "The data below may be incomplete or stale."];
  return { tone: health.status === "degraded" ? "warn" : "bad", title: `This node is ${health.status}`, text };
}

/** @param {{quorum: boolean, missing: {node: number, reason: string}[], leaderless_shards: number}} overview @returns {Problem | undefined} */
function clusterProblem({ quorum, missing, leaderless_shards }) {
  const state = (/** @type {string} */ reason) => (reason === "down" ? "is down" : "is not responding");
  const nodes = missing.map(({ node, reason }) => `Node ${node} ${state(reason)}`).join(". ");
  const more = link("cluster", {}, "View the cluster");

  if (!quorum) {
    const text = "This node cannot reach a majority of the cluster. Changes fail, and the data below may be stale. ";
    return { tone: "bad", title: "No quorum", text: [text, nodes && `${nodes}. `, more] };
  }
  const shards = leaderless_shards > 0 && `${fmt.count(leaderless_shards, "shard has", "shards have")} no leader`;
  if (nodes)
    return {
      tone: "warn",
      title: nodes,
      text: ["Metrics cover only the other nodes. ", shards && `${shards}. `, more],
    };
  return shards
    ? { tone: "warn", title: shards, text: ["Some decisions wait or fail until an election ends. ", more] }
    : undefined;
}
