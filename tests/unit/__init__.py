"""One folder for each package. Few of these tests need a server or a child process, and those are marked `system`."""
