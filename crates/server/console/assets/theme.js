// Applies the color theme. This is a blocking script, so that the first paint has the right colors.

{
  const KEY = "tollgate-theme";
  const root = document.documentElement;
  const prefersDark = matchMedia("(prefers-color-scheme: dark)");
  const system = () => (prefersDark.matches ? "dark" : "light");

  /** @param {string} [chosen] Choosing the system's theme removes the override. */
  const apply = (chosen) => {
    try {
      if (chosen) localStorage.setItem(KEY, chosen === system() ? "" : chosen);
      root.dataset.theme = localStorage.getItem(KEY) || system();
    } catch {
      // The browser blocks storage, so the choice lasts until the page closes.
      root.dataset.theme = chosen ?? system();
    }
    dispatchEvent(new Event("console:theme"));
  };

  apply();
  prefersDark.addEventListener("change", () => apply());
  addEventListener("storage", () => apply());
  addEventListener("console:switch-theme", () => apply(root.dataset.theme === "dark" ? "light" : "dark"));
}
