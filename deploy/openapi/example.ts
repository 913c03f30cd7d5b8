import { Configuration, DefaultApi, ResponseError } from "./client";

const tollgate = new DefaultApi(new Configuration({ basePath: "http://127.0.0.1:8080" }));
tollgate.postAcquire({ acquireRequest: { endpoint: "search", labels: { user: "42", tier: "basic" } } }).then(
  (answer) => console.log(`allowed, ${answer.remaining} left`),
  (error) => {
    if (!(error instanceof ResponseError) || error.response.status !== 429) throw error;
    console.log(`denied, retry in ${error.response.headers.get("Retry-After")} s`);
  },
);
