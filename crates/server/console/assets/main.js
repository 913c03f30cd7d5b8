// Starts the console.

import { watchConnection } from "./app/banner.js";
import { startLive } from "./app/live.js";
import { preloadPage, startRouter } from "./app/router.js";
import { mountSidebar } from "./app/sidebar.js";
import { h, update, withCode } from "./lib/dom.js";
import { loadSession, watchSession } from "./lib/session.js";
import { emptyState } from "./ui/states.js";

/** @param {string} id */
const region = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

function start() {
  watchSession();
  startRouter(region("page"));
  mountSidebar(region("navigation"));
  watchConnection(region("banner"));
  startLive();
}

/** @param {Error} error */
function waitForNode({ message }) {
  const text = [h("span.sentence", withCode(message)), "The console opens when the node is ready."];
  update(
    region("page"),
    h("h1.sr-only", "Tollgate"),
    emptyState({ icon: "clock", title: "Waiting for the node", text }),
  );

  // Reloading fetches a content security policy that includes the other members.
  setTimeout(() => loadSession().then(() => location.reload(), waitForNode), 1000);
}

loadSession().then(start, waitForNode);
preloadPage();
