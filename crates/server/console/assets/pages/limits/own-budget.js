// What a token sees instead of limits if it can only make LLM calls or submit jobs.

import { button, can, card, emptyState, href, session } from "../../kit.js";

export const hasOnlyBudget = () => session.signed_in && !can(["read", "acquire"]) && can(["llm", "jobs"]);

export const budgetPointer = () =>
  card(
    {},
    emptyState({
      icon: "dollar",
      title: "Your limits are on the Spend page",
      text: "This token can read its own budgets and rate limits, but not the cluster's.",
      action: button("Show my budgets", { kind: "primary", href: href("spend") }),
    }),
  );
