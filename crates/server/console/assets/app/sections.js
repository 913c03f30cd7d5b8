// The pages of the console, in navigation order.

import { can, canReadCluster } from "../lib/session.js";

/**
 * @typedef {object} Section
 * @property {string} page The folder in `pages/`, or an empty string for the overview.
 * @property {string} title
 * @property {string} icon
 * @property {string} text
 * @property {() => boolean} isUsable Whether the caller's scopes give the page any content.
 * @property {string} [heading] The title of the group that starts here.
 * @property {string[]} [details] Pages that belong to this section.
 */

const readsLimits = () => can(["read", "acquire"]);

/** @type {Section[]} */
export const SECTIONS = [
  { page: "", title: "Overview", icon: "overview", text: "Traffic, latency and health", isUsable: () => true },
  {
    heading: "Rate limiting",
    page: "limits",
    details: ["limit"],
    title: "Limits",
    icon: "gauge",
    text: "Definitions, usage and denials",
    isUsable: readsLimits,
  },
  { page: "bucket", title: "Bucket", icon: "bucket", text: "The remaining capacity of one key", isUsable: readsLimits },
  {
    page: "counters",
    title: "Counters",
    icon: "hash",
    text: "The busiest keys of Redis clients and Node.js stores",
    isUsable: () => can("read"),
  },
  {
    page: "try",
    title: "Try it",
    icon: "play",
    text: "Send a request and see which limits match",
    isUsable: () => can("acquire"),
  },
  {
    heading: "LLM and jobs",
    page: "spend",
    title: "Spend",
    icon: "dollar",
    text: "Cost, tokens and budgets",
    isUsable: () => can(["read", "llm", "jobs"]),
  },
  {
    page: "keys",
    title: "Keys",
    icon: "key",
    text: "LLM keys and their budgets",
    isUsable: () => can(["admin", "llm"]),
  },
  {
    page: "providers",
    title: "Providers",
    icon: "plug",
    text: "Headroom, routes and savings",
    isUsable: canReadCluster,
  },
  {
    page: "batches",
    details: ["batch", "queue"],
    title: "Batches",
    icon: "layers",
    text: "Queues, progress and results",
    isUsable: () => can("jobs"),
  },
  {
    heading: "Operations",
    page: "cluster",
    title: "Cluster",
    icon: "server",
    text: "Nodes, shards and leaders",
    isUsable: canReadCluster,
  },
  { page: "alerts", title: "Alerts", icon: "bell", text: "Firing alerts and silences", isUsable: canReadCluster },
  {
    page: "batching",
    title: "Batching",
    icon: "sliders",
    text: "Adaptive batch sizes and circuit breakers",
    isUsable: canReadCluster,
  },
  {
    page: "access",
    title: "Access",
    icon: "shield",
    text: "API tokens and the audit log",
    isUsable: () => can("admin"),
  },
];

export const currentPage = () => location.pathname.replace(/^\/(console\/?)?|\/$/g, "");

/** @param {string} name */
export const sectionOf = (name) => SECTIONS.find(({ page, details }) => page === name || details?.includes(name));
