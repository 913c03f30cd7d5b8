<?php
// An application with Laravel's and Symfony's limiters. `../application.rs` describes its arguments, requests and responses.

use Illuminate\Cache\CacheServiceProvider;
use Illuminate\Cache\RateLimiter;
use Illuminate\Cache\RateLimiting\Limit;
use Illuminate\Config\Repository;
use Illuminate\Container\Container;
use Illuminate\Http\Exceptions\ThrottleRequestsException;
use Illuminate\Http\Request;
use Illuminate\Http\Response;
use Illuminate\Redis\Limiters\DurationLimiter;
use Illuminate\Redis\RedisServiceProvider;
use Illuminate\Routing\Middleware\ThrottleRequestsWithRedis;
use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\RateLimiter\RateLimiterFactory;
use Symfony\Component\RateLimiter\Storage\CacheStorage;

ini_set('display_errors', 'stderr');
foreach (['Illuminate/Cache', 'Illuminate/Config', 'Illuminate/Routing', 'Predis', 'Symfony/Component/RateLimiter'] as $package) {
    require_once "$package/autoload.php";
}

function application(string $client, string $url): Container
{
    $application = new Container();
    $application['config'] = new Repository([
        'database' => ['redis' => ['client' => $client, 'default' => ['url' => $url], 'tollgate' => ['url' => $url]]],
        'cache' => [
            'default' => 'array',
            'prefix' => $client,
            'limiter' => 'tollgate',
            'stores' => ['tollgate' => ['driver' => 'redis', 'connection' => 'tollgate']],
        ],
    ]);
    (new RedisServiceProvider($application))->register();
    (new CacheServiceProvider($application))->register();
    return $application;
}

function laravel(string $client, string $url, int $limit): array
{
    $limiter = application($client, $url)->make(RateLimiter::class);

    // The calls of the `throttle` middleware.
    $throttle = fn ($key, $limit, $seconds) => $limiter->tooManyAttempts($key, $limit)
        ? [429, round($limiter->availableIn($key) / 3600).'h']
        : [200, $limiter->hit($key, $seconds), $limiter->retriesLeft($key, $limit)];
    return [
        'hit' => fn ($user) => $throttle($user, $limit, 3600),
        'brief' => fn ($user) => $throttle("brief:$user", 1, 1),
        'read' => fn ($user) => ['ok', $limiter->attempts($user)],
        'reset' => fn ($user) => ['ok', $limiter->clear($user)],
    ];
}

function redisThrottle(string $client, string $url, int $limit): array
{
    $redis = application($client, $url)['redis']->connection('tollgate');
    $run = fn ($builder) => $builder->block(0)->then(fn () => [200], fn () => [429]);
    $limiter = fn ($user) => new DurationLimiter($redis, "job:$client:$user", $limit, 3600);
    return [
        'hit' => fn ($user) => $run($redis->throttle("job:$client:$user")->allow($limit)->every(3600)),
        'brief' => fn ($user) => $run($redis->throttle("job:$client:brief:$user")->allow(1)->every(1)),
        'read' => fn ($user) => ['ok', $limiter($user)->tooManyAttempts()],
        'reset' => fn ($user) => ['ok', $limiter($user)->clear()],
        'funnel' => fn ($user) => $run($redis->funnel("funnel:$client:$user")->limit($limit)),
    ];
}

function throttleWithRedis(string $client, string $url, int $limit): array
{
    $application = application($client, $url);
    $limiter = $application->make(RateLimiter::class);
    $limiter->for('hit', fn ($request) => Limit::perHour($limit)->by($client.$request->path()));
    // Laravel 8 takes a period in minutes.
    $limiter->for('brief', fn ($request) => tap(Limit::perMinute(1)->by($client.$request->path()), fn ($it) => $it->decayMinutes = 1 / 60));
    $middleware = new ThrottleRequestsWithRedis($limiter, $application['redis']);

    $get = fn ($name) => function ($user) use ($middleware, $name) {
        try {
            $response = $middleware->handle(Request::create("/$user"), fn () => new Response(), $name);
            return [200, $response->headers->get('X-RateLimit-Remaining')];
        } catch (ThrottleRequestsException $denial) {
            return [429, round($denial->getHeaders()['Retry-After'] / 3600).'h'];
        }
    };
    return ['hit' => $get('hit'), 'brief' => $get('brief')];
}

function symfony(string $url, int $limit): array
{
    $storage = new CacheStorage(new RedisAdapter(RedisAdapter::createConnection($url)));
    $policy = ['id' => 'api', 'policy' => 'fixed_window', 'limit' => $limit, 'interval' => '1 hour'];
    $factory = new RateLimiterFactory($policy, $storage);
    return ['hit' => fn ($user) => [$factory->create($user)->consume()->isAccepted() ? 200 : 429]];
}

[, $url, $limit] = $argv;
$loaded = [];
while ($line = fgets(STDIN)) {
    [$library, $operation, $user] = explode(' ', trim($line));
    try {
        [$name, $client] = explode('/', "$library/");
        $loaded[$library] ??= match ($name) {
            'Laravel' => laravel($client, $url, $limit),
            'Redis::throttle' => redisThrottle($client, $url, $limit),
            'throttleWithRedis' => throttleWithRedis($client, $url, $limit),
            'Symfony' => symfony($url, $limit),
        };
        $response = $loaded[$library][$operation]($user);
    } catch (RedisException | Predis\PredisException $error) {
        $response = [500, $error->getMessage()];
    }
    echo implode(' ', $response), "\n";
}
