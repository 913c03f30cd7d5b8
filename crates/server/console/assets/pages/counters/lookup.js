// Finds one counter by its name. The name stays out of the page's URL, because it can hold a secret.

import {
  api,
  button,
  card,
  facts,
  form,
  h,
  labelsField,
  numberField,
  selectField,
  session,
  textField,
  update,
} from "../../kit.js";
import { commandOf, deleteCounter, pathOf } from "./deletion.js";
import { expiryOf, nameOf, spaceOf, valueOf } from "./describe.js";

const SOURCES = [
  ["redis", "Redis protocol"],
  ["http", "HTTP API or Node.js store"],
];

export function lookup() {
  const result = h("div.stack", { role: "status" });
  const isRedis = (/** @type {any} */ { source }) => source === "redis";
  const fields = [
    selectField({ name: "source", label: "Counted through", options: SOURCES }),
    textField({
      name: "name",
      label: "Key",
      hint: "Write \\xNN for a byte that you cannot type.",
      mono: true,
      required: true,
      when: isRedis,
    }),
    textField({ name: "endpoint", label: "Endpoint", required: true, when: (values) => !isRedis(values) }),
    textField({ name: "prefix", label: "Prefix", value: session.prefix, placeholder: "app", half: true }),
    numberField({
      name: "database",
      label: "Database",
      placeholder: "0",
      integer: true,
      min: 0,
      half: true,
      when: isRedis,
    }),
    labelsField({
      name: "labels",
      label: "Labels",
      hint: "For a key, the labels that its clients' token binds. For an endpoint, all labels of the counter.",
    }),
  ];

  /** @param {any} values */
  async function run({ source, ...selector }) {
    update(result);
    const counter = await api.get(pathOf(selector));
    const onclick = () => deleteCounter(counter, selector, () => update(result));
    update(
      result,
      facts([
        ["Counter", nameOf(counter)],
        ["Key space", spaceOf(counter)],
        ["Value", valueOf(counter)],
        ["Expires", expiryOf(counter)],
      ]),
      h("div.row", button("Delete", { icon: "trash", scope: "admin", onclick })),
    );
  }

  const command = (/** @type {any} */ values) => (values.name || values.endpoint ? commandOf("get", values) : "");
  return card(
    { title: "Look up a counter", text: "Finds any counter, also an idle one." },
    h("div.grid.top", form({ fields, submit: "Look up", scope: "read", command, run }), result),
  );
}
