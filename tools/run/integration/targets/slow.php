<?php
// The manual's route, which begins 3 seconds late in as many attempts as the payload says.
register_shutdown_function(fn () => error_log('request ended'));
if ($_SERVER['HTTP_JOBQ_ATTEMPT'] <= json_decode(file_get_contents('php://input'))) {
    sleep(3);
}
require getcwd() . '/jobs.php';
