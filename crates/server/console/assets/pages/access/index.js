// Access: API tokens and the audit log for an administrator, or else the caller's own permissions.
import { button, can, card, facts, pageHeader, session, tabs, userText } from "../../kit.js";
import { auditLog } from "./audit.js";
import { createToken } from "./dialogs.js";
import { binding, scopeBadges, tokenList } from "./tokens.js";

/** @param {import("../../kit.js").Page} page */
export default function render(page) {
  const actions = button("Create token", {
    kind: "primary",
    icon: "plus",
    scope: "admin",
    onclick: () => createToken(),
  });
  page.append(pageHeader({ title: "Access", text: "Who can use this cluster, and who changed it.", actions }));
  if (!can("admin")) return page.append(ownAccess());

  const views = [
    { id: "tokens", title: "Tokens", content: () => tokenList(page) },
    { id: "audit", title: "Audit log", content: () => auditLog(page) },
  ];
  page.append(tabs({ label: "Access", tabs: views }));
}

function ownAccess() {
  return card(
    { title: "Your access", text: "Only administrators see other tokens and the audit log." },
    facts([
      ["Token", session.signed_in ? userText(session.name) : "None"],
      ["Scopes", scopeBadges(session.scopes)],
      ["Restricted to", binding(session)],
    ]),
  );
}
