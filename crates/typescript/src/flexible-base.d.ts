// The library's own stores extend this class, but its index does not export it.
declare module "rate-limiter-flexible/lib/RateLimiterStoreAbstract.js" {
  const base: unknown;
  export default base;
}
