// The cluster at a glance: traffic, latency, denials, nodes and alerts.

import {
  api,
  badge,
  button,
  canReadCluster,
  card,
  command,
  commandBlock,
  fmt,
  h,
  href,
  loadingState,
  pageHeader,
  stats,
  update,
} from "../../kit.js";
import { historyPlots } from "./history.js";
import { alertsCard, countersCard, deniedCards, nodesCard } from "./lists.js";
import { modeNotice, overrideMode } from "./mode.js";

export const styles = ["overview"];

/** @param {import("../../kit.js").Page} page */
export default async function render(page) {
  if (!canReadCluster()) return (await import("./restricted.js")).renderRestricted(page);

  const [mode, summary, lists] = [h("div"), h("div.stack", loadingState()), h("div.grid")];
  /** @type {any} */
  let latest;
  /** @type {any} The traffic on counters, unless there is none. */
  let counted;
  const plots = historyPlots(page, () => latest && show(latest));
  const override = button("Override mode", { icon: "sliders", scope: "admin", onclick: overrideMode });
  page.append(
    pageHeader({
      title: "Overview",
      text: "Live traffic and health of the whole cluster.",
      badges: mode,
      actions: [plots.range, override],
    }),
    summary,
    plots,
    lists,
  );

  page.live(show);
  // The banner reports an outage, and the Counters page any other failure.
  page.poll(() => api.get("/v1/counters"), showCounters, { every: 5000, into: [], onError: () => true });

  /** @param {any} answer */
  function showCounters(answer) {
    counted = answer.counters.length > 0 || answer.steps.failed > 0 ? answer : undefined;
    if (latest) show(latest);
  }

  /** @param {any} overview */
  function show(overview) {
    latest = overview;
    const tone = overview.mode === "normal" ? "good" : overview.mode === "reduced" ? "warn" : "bad";
    update(mode, overview.quorum && badge(`${fmt.words(overview.mode)} mode`, tone));
    update(
      summary,
      modeNotice(overview),
      plots.isIdle() && !counted && overview.quorum && !overview.missing.length && firstSteps(),
      tiles(overview),
    );
    update(lists, deniedCards(overview), counted && countersCard(counted), nodesCard(overview), alertsCard(overview));
  }
}

/** @param {any} overview */
function tiles({ rates, last_minute: minute, members, missing, quorum, shards, leaderless_shards }) {
  const total = rates.allowed + rates.denied;
  return stats([
    { label: "Allowed", value: fmt.rate(rates.allowed), hint: `${fmt.compact(minute.allowed)} in the last minute` },
    {
      label: "Denied",
      value: fmt.rate(rates.denied),
      hint: total
        ? `${fmt.percent(rates.denied / total)} of decisions`
        : `${fmt.compact(minute.denied)} in the last minute`,
    },
    {
      label: "Latency, p99",
      value: fmt.duration(rates.p99_ms),
      hint: rates.p50_ms == null ? "No recent decisions" : `p50 is ${fmt.duration(rates.p50_ms)}`,
    },
    {
      label: "Degraded",
      value: fmt.rate(rates.degraded),
      tone: rates.degraded > 0 ? "warn" : undefined,
      hint: h(
        "span",
        { class: minute.failed > 0 && "text-bad" },
        `${fmt.compact(minute.failed)} failed in the last minute`,
      ),
    },
    {
      label: "Nodes up",
      value: `${members.length - missing.length} of ${members.length}`,
      tone: !quorum ? "bad" : missing.length ? "warn" : undefined,
      hint: quorum ? `${shards - leaderless_shards} of ${fmt.count(shards, "shard")} available` : "Quorum lost",
    },
  ]);
}

function firstSteps() {
  const actions = [
    button("Create a limit", { icon: "plus", scope: "admin", href: href("limit") }),
    button("Try it", { kind: "primary", icon: "play", scope: "acquire", href: href("try") }),
  ];
  const text = [
    "Create a limit, then send a request to see it here. To explore with generated traffic, run ",
    h("code", "tollgate demo"),
    ".",
  ];
  return card(
    { title: "No recent traffic", text, actions },
    commandBlock(command("acquire", "search", "--label", "user=42", "--label", "tier=pro")),
  );
}
