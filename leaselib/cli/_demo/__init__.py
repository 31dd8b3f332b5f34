"""The failover demo.

Each instance runs `application`. `scenario` kills the instances, and `checks` verifies the result.
"""
