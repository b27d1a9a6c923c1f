package jobq

// Positions lets the tests compare the order of the arguments with that of the server.
var Positions = positions
