<?php
// Wraps the manual's route, delaying the first N attempts by 3 seconds, where N is the payload.
register_shutdown_function(fn () => error_log('request ended'));
if ($_SERVER['HTTP_JOBQ_ATTEMPT'] <= json_decode(file_get_contents('php://input'))) {
    sleep(3);
}
require getcwd() . '/jobs.php';
