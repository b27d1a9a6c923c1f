<?php
// Loads the driver in doc/frameworks/laravel.md against the declarations that Laravel 12 and 13
// added, because Debian's stable releases have older versions.
namespace Illuminate\Queue {
    class Queue { protected $config; }
}

namespace Illuminate\Queue\Jobs {
    class Job {}
}

namespace Illuminate\Contracts\Queue {
    interface Job {}

    interface Queue
    {
        public function pendingSize($queue = null);
        public function delayedSize($queue = null);
        public function reservedSize($queue = null);
        public function creationTimeOfOldestPendingJob($queue = null);
    }
}

namespace {
    require getenv('RECIPE').'/JobqQueue.php';
}
