<?php
// An application with Laravel's and Symfony's limiters. `../application.rs` describes its arguments, requests and responses.

use Illuminate\Cache\CacheServiceProvider;
use Illuminate\Cache\RateLimiter;
use Illuminate\Config\Repository;
use Illuminate\Container\Container;
use Illuminate\Redis\RedisServiceProvider;
use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\RateLimiter\RateLimiterFactory;
use Symfony\Component\RateLimiter\Storage\CacheStorage;

ini_set('display_errors', 'stderr');
foreach (['Illuminate/Cache', 'Illuminate/Config', 'Illuminate/Container', 'Predis', 'Symfony/Component/RateLimiter'] as $package) {
    require_once "$package/autoload.php";
}

function laravel(string $client, string $url, int $limit): array
{
    $application = new Container();
    $application['config'] = new Repository([
        'database' => ['redis' => ['client' => $client, 'tollgate' => ['url' => $url]]],
        'cache' => [
            'default' => 'array',
            'prefix' => $client,
            'limiter' => 'tollgate',
            'stores' => ['tollgate' => ['driver' => 'redis', 'connection' => 'tollgate']],
        ],
    ]);
    (new RedisServiceProvider($application))->register();
    (new CacheServiceProvider($application))->register();
    $limiter = $application->make(RateLimiter::class);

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
        $loaded[$library] ??= match ($library) {
            'Laravel/phpredis' => laravel('phpredis', $url, $limit),
            'Laravel/predis' => laravel('predis', $url, $limit),
            'Symfony' => symfony($url, $limit),
        };
        $response = $loaded[$library][$operation]($user);
    } catch (RedisException | Predis\PredisException $error) {
        $response = [500, $error->getMessage()];
    }
    echo implode(' ', $response), "\n";
}
