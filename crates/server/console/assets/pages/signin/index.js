// Exchanges a token for a session cookie. Scripts cannot read the cookie, and the console stores no token.

import { MOVED } from "../../app/failover.js";
import {
  FieldError,
  api,
  card,
  codeBlock,
  command,
  disclosure,
  form,
  h,
  href,
  notice,
  pageHeader,
  query,
  restartAt,
  session,
  textField,
} from "../../kit.js";

/** @param {import("../../kit.js").Page} page */
export default function render(page) {
  const token = textField({ name: "token", label: "Token", placeholder: "tg_…", password: true, required: true });
  const help = disclosure(
    "How do I get one?",
    h(
      "p.muted",
      "A new cluster's first token is the file ",
      h("code", "admin.token"),
      ". Every node prints its location at startup.",
    ),
    h("p.muted", "An administrator can create a read-only token with this command."),
    codeBlock(command("tokens", "create", "--name", "console", "--scope", "read")),
  );
  page.append(
    location.hash === MOVED &&
      notice("warn", "The previous node stopped responding", "Sign in again to continue on this node."),
    card(
      {},
      pageHeader({ title: "Sign in", text: "Use an API token or an LLM key." }),
      form({ fields: [token], submit: "Sign in", run: signIn }),
      help,
    ),
    session.scopes.length > 0 && h("a", { href: destination() }, "Back to the console"),
  );
  token.el.querySelector("input")?.focus();
}

/** @param {{token: string}} values */
async function signIn({ token }) {
  await api.post("/v1/session", { token: token.trim() }).catch((error) => {
    throw error.status === 401 ? new FieldError("token", error.message) : error;
  });
  if (!(await api.get("/v1/session")).signed_in) throw new Error("Allow cookies for this address, then sign in again.");
  restartAt(destination());
}

/** Only console pages are accepted, so that a link cannot redirect elsewhere. */
function destination() {
  const next = query.get("next");
  return /^\/console\/(?!signin)[a-z]*(\?|$)/.test(next) ? next : href("");
}
