import java.util.Map;
import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.api.DefaultApi;

/** Reads a limit, puts it back, and prints one of its buckets. */
public class Limits {
    public static void main(String[] args) throws ApiException {
        var api = new DefaultApi(new ApiClient().setBasePath(args[0]));

        api.putLimitsByName("basic", api.getLimitsByName("basic"), null, null);
        var bucket = api.getBucketsByLimit("basic", null, null, Map.of("user", "42"));
        System.out.printf("user %s has %d of %d%n", bucket.getLabels().get("user"), bucket.getRemaining(), bucket.getLimit());
    }
}
