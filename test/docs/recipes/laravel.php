<?php
// Tests the driver in doc/frameworks/laravel.md. This application enqueues jobs or runs artisan.
require 'Illuminate/autoload.php';

use Illuminate\Contracts;
use Illuminate\Foundation;
use Illuminate\Support\Facades\DB;

$recipe = getenv('RECIPE');
require "$recipe/JobqQueue.php";

class Mark implements Contracts\Queue\ShouldQueue
{
    use Foundation\Bus\Dispatchable, Illuminate\Bus\Queueable, Illuminate\Queue\InteractsWithQueue;

    const VALUE = ['longer' => "a\0b", 'a' => 1e22];

    public $tries = 2;

    public function __construct(protected string $kind, private $value = null) {}

    public function handle()
    {
        $mark = $this->value === self::VALUE ? $this->kind : "$this->kind-{$this->attempts()}";
        DB::insert('INSERT INTO marks (mark) VALUES (?)', [$mark]);
        if ($mark === 'retry-1' || $this->kind === 'dead') {
            throw new RuntimeException('no luck');
        }
        if ($mark === 'hang-1') {
            sleep(600);
        }
    }

    public function failed()
    {
        if (DB::table('marks')->where('mark', 'hang-1')->doesntExist()) {
            Mark::dispatch('hang'); // after all others, because it blocks the worker
        }
    }
}

class Provider extends Illuminate\Support\ServiceProvider
{
    public function boot()
    {
        require getenv('RECIPE').'/boot.php';
    }
}

$connections = require "$recipe/connections.php";
$connections['jobq']['retry_after'] = 3;
$config = [
    'app' => ['providers' => [
        Illuminate\Bus\BusServiceProvider::class,
        Illuminate\Cache\CacheServiceProvider::class,
        Illuminate\Database\DatabaseServiceProvider::class,
        Illuminate\Filesystem\FilesystemServiceProvider::class,
        Illuminate\Queue\QueueServiceProvider::class,
        Foundation\Providers\ConsoleSupportServiceProvider::class,
        Foundation\Providers\FoundationServiceProvider::class,
        Provider::class,
    ]],
    'cache' => ['default' => 'array', 'stores' => ['array' => ['driver' => 'array']]],
    'database' => ['default' => 'pgsql', 'connections' => ['pgsql' => [
        'driver' => 'pgsql', 'host' => getenv('PGHOST'), 'database' => 'laravel',
        'username' => 'shop', 'password' => '', 'charset' => 'utf8',
    ]]],
    'logging' => ['default' => 'errorlog', 'channels' => ['errorlog' => ['driver' => 'errorlog']]],
    'queue' => ['default' => 'jobq', 'connections' => $connections, 'failed' => ['driver' => 'null']],
];
@mkdir("$recipe/bootstrap/cache", recursive: true);
file_put_contents("$recipe/bootstrap/cache/config.php", '<?php return '.var_export($config, true).';');

$app = new Foundation\Application($recipe);
$app->singleton(Contracts\Console\Kernel::class, Foundation\Console\Kernel::class);
$app->singleton(Contracts\Debug\ExceptionHandler::class, Foundation\Exceptions\Handler::class);
$kernel = $app->make(Contracts\Console\Kernel::class);
if (! in_array($argv[1], ['enqueue', 'count'])) {
    $output = new Symfony\Component\Console\Output\ConsoleOutput;
    exit($kernel->handle(new Symfony\Component\Console\Input\ArgvInput, $output));
}

$kernel->bootstrap();
if ($argv[1] === 'count') {
    $queue = $app['queue']->connection();
    $counts = fn () => [$queue->size('counted'), $queue->pendingSize('counted'),
        $queue->delayedSize('counted'), $queue->reservedSize('counted')];
    $oldest = fn () => $queue->creationTimeOfOldestPendingJob('counted');
    $start = time();
    $ok = $counts() === [0, 0, 0, 0] && $oldest() === null;
    foreach ([3600, 3600, 0, 0, 0, 0] as $delay) {
        $queue->later($delay, new Mark('counted'), '', 'counted');
        $ok = $ok && ($oldest() === null) === ($delay > 0);
    }
    DB::select("SELECT jobq.dequeue('counted', lease => '1 hour')");
    var_dump($counts(), $oldest());
    $ok = $ok && $counts() === [6, 3, 2, 1];
    exit($ok && in_array($oldest(), range($start - 1, time() + 1), true) ? 0 : 1);
}

DB::beginTransaction();
Mark::dispatch('rolled-back');
DB::rollBack();
Mark::dispatch('exact', Mark::VALUE);
Mark::dispatch('retry');
Mark::dispatch('dead');
Mark::dispatch('later')->delay(now()->addHour());
exit($app['queue']->size() === 4 ? 0 : 1);
