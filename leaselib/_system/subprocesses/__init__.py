"""Commands that cannot outlive their lease: `ctx.run`, `ctx.call` and `subprocess=True`.

    instance                guard process                  command
    `supervisor` ---------> `guard` ---------------------> a session (`posix`) or a job object (`windows`)
                 <---------         <---------------------
                 `messages`          output

The instance sends each renewed deadline to the guard. The guard starts the command, relays its output, and kills it
when the deadline passes or the instance dies. A frozen instance sends nothing, so its command is killed too.
An *order* tells the guard when to end the command, and a *report* is any message that the guard sends back.

The guard imports this file, so it must not import anything.
"""
