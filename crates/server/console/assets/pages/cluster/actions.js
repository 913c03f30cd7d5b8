// Changes to the cluster's membership.

import { actionDialog, api, codeBlock, command, fmt, h, notice, quote, secret } from "../../kit.js";

/** @param {any} node @param {{quorum: boolean, members: any[], node: number}} overview */
export function nodeActions(node, overview) {
  const others = overview.members.filter(({ id, duty }) => id !== node.id && duty !== "leaving");
  const blocked = !overview.quorum ? "Changes need a quorum." : node.duty === "leaving" ? "The node is leaving." : "";
  const disabled = blocked || (others.length ? "" : "This is the only node.");
  return [
    node.duty === "serving"
      ? { label: "Drain", scope: "admin", disabled, run: () => drain(node, overview.members) }
      : { label: "Resume", scope: "admin", disabled: overview.quorum ? "" : blocked, run: () => resume(node.id) },
    { label: "Remove", scope: "admin", danger: true, disabled, run: () => remove(node.id, others) },
  ];
}

/** Returns whether a member's replicas count towards a quorum. @param {any} node */
const isRunning = (node) => node.alive && node.status?.disk_healthy !== false;

/** @param {any} node @param {any[]} members */
function drain(node, members) {
  const { id } = node;
  const lost = members.filter((member) => !isRunning(member)).map((member) => `node ${member.id}`);
  const force = isRunning(node) && lost.length > 0;
  return actionDialog({
    title: `Drain node ${id}`,
    text: "Other nodes take over its shard leadership, so that you can stop it safely. It still stores replicas and serves requests.",
    fields: [
      force &&
        notice(
          "warn",
          `Stopping node ${id} may cost a quorum`,
          `Down or unable to write: ${lost.join(", ")}. Draining is safe, but repair that before you stop this node.`,
        ),
    ],
    submit: "Drain",
    command: () => command("cluster", "drain", id, ...(force ? ["--force"] : [])),
    run: () => api.post(`/v1/cluster/nodes/${id}/drain${force ? "?force=true" : ""}`),
    done: `Draining node ${id}`,
  });
}

/** @param {number} id */
const resume = (id) =>
  actionDialog({
    title: `Resume node ${id}`,
    text: "The node stays in the cluster, and leads its share of the shards again.",
    submit: "Resume",
    command: () => command("cluster", "undrain", id),
    run: () => api.delete(`/v1/cluster/nodes/${id}/drain`),
    done: `Node ${id} resumed`,
  });

/** @param {number} id @param {any[]} others The members that stay. */
function remove(id, others) {
  const running = others.filter(isRunning).length;
  const force = running < 3 || running < others.length;
  return actionDialog({
    title: `Remove node ${id}`,
    text: "Its shards move to the other nodes, and then its process exits. Until then, Resume cancels the removal. Its data directory cannot be reused.",
    fields: [
      force &&
        notice(
          "warn",
          `This leaves ${fmt.count(running, "running node")}`,
          "Every group needs three running replicas with working disks to survive a failure.",
        ),
    ],
    submit: "Remove",
    danger: true,
    confirm: `node ${id}`,
    command: () => command("cluster", "remove", id, ...(force ? ["--force"] : [])),
    run: () => api.delete(`/v1/cluster/nodes/${id}${force ? "?force=true" : ""}`),
    done: `Removing node ${id}`,
  });
}

/** @param {any[]} members */
export function addNode(members) {
  const id = members.reduce((next, member) => (member.id < next ? next : BigInt(member.id) + 1n), 2n);
  return actionDialog({
    title: "Add a node",
    text: "A join token admits one new node within an hour. Shards then move to it automatically.",
    submit: "Create join token",
    command: () => command("cluster", "token"),
    run: () => api.post("/v1/cluster/tokens"),
    result: ({ token, peer }) => [
      secret(token),
      h(
        "p",
        "Save the token on the new machine as join.token, readable only by its owner. Replace HOST with an address that the other nodes can reach.",
      ),
      codeBlock(`tollgate serve --node ${id} --peer HOST:9101 --join ${quote(peer)} --join-token-file join.token`, {
        title: "Start the new node",
      }),
    ],
  });
}
