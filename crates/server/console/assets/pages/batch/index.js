// The page of one batch: its progress, errors and results.

import { api, badge, button, card, emptyState, h, href, pageHeader, query, route, update } from "../../kit.js";
import { batchActions } from "../batches/actions.js";
import { errorClasses, whenChanged } from "../batches/errors.js";
import { messageList } from "../batches/messages.js";
import { Pace } from "../batches/pace.js";
import { batchName, batchStatus, isActive } from "../batches/status.js";
import { details, figures, notices, outcomes } from "./summary.js";

export const styles = ["batches"];

const PARENT = { page: "batches", title: "Batches" };

/** @param {import("../../kit.js").Page} page */
export default function render(page) {
  if (!query.get("id")) return location.replace(href("batches"));
  const path = route`/v1/batches/${query.get("id")}`;
  const header = h("div", pageHeader({ title: "Batch", parent: PARENT }));
  const [warnings, summary, results] = [h("div.stack.batches-slot"), h("div.stack"), h("div")];
  const body = h("div.stack", warnings, summary, results);
  page.append(header, body);

  const pace = new Pace();
  const readErrors = whenChanged(() => api.get(`${path}/errors`));
  /** @type {ReturnType<typeof messageList> | undefined} */
  let messages;
  let status = "";
  let version = "";

  async function load() {
    const batch = await api.get(path);
    return { batch, errors: batch.failed > 0 && (await readErrors(batch.failed)) };
  }

  /** @param {{batch: any, errors: any}} data */
  function show({ batch, errors }) {
    const showButton = (/** @type {string} */ name) =>
      !batch.results_expired && button("Show", { small: true, onclick: () => messages?.showClass(name) });
    version = `${batch.response_count} ${batch.failed} ${batch.waiting_reason}`;
    update(header, batchHeader(batch));
    update(warnings, notices(batch));
    update(
      summary,
      figures(batch, pace.observe(batch, Date.now())),
      h(
        "div.grid",
        card(
          { title: "Outcomes" },
          h(
            "div.stack",
            outcomes(batch),
            errors
              ? errorClasses(errors, showButton)
              : h("p.muted", isActive(batch) ? "No errors so far." : "No errors."),
          ),
        ),
        card({ title: "Details" }, details(batch)),
      ),
    );

    if (batch.results_expired) {
      update(
        results,
        card(
          {},
          emptyState({
            icon: "clock",
            title: "The results have expired",
            text: "To keep results longer, change the queue's settings before you submit a batch.",
          }),
        ),
      );
    } else if (!messages) {
      messages = messageList(page, {
        label: "Messages",
        path: `${path}/messages`,
        queue: batch.queue,
        version: () => version,
      });
      update(results, card({ title: "Messages", flush: true }, messages));
    } else if (status !== batch.status) {
      messages.refresh();
    }
    status = batch.status;
  }
  page.poll(load, show, { every: 1000, into: body });
}

/** @param {any} batch */
function batchHeader(batch) {
  const [download, ...others] = batchActions(batch);
  const actions = [
    others.map(({ label, run, disabled }) => button(label, { onclick: run, disabled })),
    button(download.label, { kind: "primary", icon: "download", onclick: download.run, disabled: download.disabled }),
  ];
  return pageHeader({
    title: batchName(batch).slice(0, 200),
    parent: PARENT,
    badges: badge(...batchStatus(batch)),
    actions,
  });
}
