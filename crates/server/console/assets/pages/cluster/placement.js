// The nodes' locations, and the failures that the cluster survives.

import { fmt, h, notice } from "../../kit.js";

/** Adds a member's region and zone. @param {any} member @param {{nodes: any[]}} cluster */
export function located(member, { nodes }) {
  const { region, zone } = nodes.find(({ id }) => id === member.id) ?? {};
  return { ...member, location: [region, zone].filter(Boolean).join(" / ") };
}

/**
 * Shows the largest failure domain that can be lost.
 * @param {{nodes: any[], survives?: any}} cluster
 * @returns {{label: string, value: string, hint: string, tone?: "warn"}}
 */
export function faultTolerance({ nodes, survives }) {
  const label = "Fault tolerance";
  const domain = ["region", "zone", "node"].find((name) => survives[`${name}s`] > 0);
  if (domain) return { label, value: fmt.count(survives[`${domain}s`], domain), hint: "Can fail without an outage" };
  const hint = nodes.length < 3 ? "Needs at least three nodes" : "Too few replicas are up";
  return { label, value: "None", hint, tone: nodes.length > 1 ? "warn" : undefined };
}

/** @param {{survives?: {risks: string[]}}} cluster */
export function risks({ survives }) {
  const lines = survives?.risks.map((risk) => h("div.sentence", risk)) ?? [];
  return lines.length > 0 && notice("warn", "Placement risks", lines);
}
