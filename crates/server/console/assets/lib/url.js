// Builds URLs and stores shareable page state in the query string.

/** @typedef {Record<string, string | number | bigint | boolean | string[] | null | undefined>} Params */

/** Sets query parameters. An array repeats its name, and an empty value removes it. @param {string} path @param {Params} [params] */
export function withParams(path, params = {}) {
  const [base, ...rest] = path.split("?");
  const search = new URLSearchParams(rest.join("?"));
  for (const [name, value] of Object.entries(params)) {
    search.delete(name);
    for (const item of [value].flat()) if (item != null && item !== "") search.append(name, String(item));
  }
  return String(search) ? `${base}?${String(search).replaceAll("+", "%20")}` : base;
}

/** @param {string} page @param {Params} [params] */
export const href = (page, params) => withParams(`/console/${page}`, params);

/** @param {string} url */
export function navigate(url) {
  history.pushState(null, "", url);
  dispatchEvent(new Event("console:navigate"));
}

export const query = {
  /** @param {string} name */
  get: (name, fallback = "") => new URLSearchParams(location.search).get(name) ?? fallback,
  /** @param {string} name */
  all: (name) => new URLSearchParams(location.search).getAll(name),
  /** @param {Params} params */
  set(params) {
    const current = location.pathname + location.search;
    const next = withParams(current, params);
    if (next === current) return;
    history.replaceState(null, "", next);
    dispatchEvent(new Event("console:query"));
  },
};

/** @param {Record<string, string> | null | undefined} labels */
export const labelPairs = (labels) => Object.entries(labels ?? {}).map(([name, value]) => `${name}=${value}`);

/** @param {string[]} pairs @returns {Record<string, string>} */
export const parseLabels = (pairs) =>
  Object.fromEntries(pairs.map((pair) => pair.split("=")).map(([name, ...value]) => [name, value.join("=")]));
