// Reads a limit, puts it back, and prints one of its buckets.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"

	tollgate "github.com/GIT_USER_ID/GIT_REPO_ID"
)

func main() {
	config := tollgate.NewConfiguration()
	config.Servers = tollgate.ServerConfigurations{{URL: os.Args[1]}}
	api, ctx := tollgate.NewAPIClient(config).DefaultAPI, context.Background()

	limit := must(api.GetLimitsByName(ctx, "basic").Execute())
	must(api.PutLimitsByName(ctx, "basic").LimitDocument(*limit).Execute())
	bucket := must(api.GetBucketsByLimit(ctx, "basic").Labels(map[string]any{"user": "42"}).Execute())
	fmt.Printf("user %s has %d of %d\n", bucket.Labels["user"], bucket.Remaining, bucket.Limit)
}

func must[T any](value T, _ *http.Response, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
