from alembic import context
from alembic.operations import MigrationScript
from flask import current_app


def skip_empty_migration(_context: object, _revision: object, scripts: list[MigrationScript]) -> None:
    is_generated = getattr(context.config.cmd_opts, "autogenerate", False)
    if is_generated and all(operations.is_empty() for operations in scripts[0].upgrade_ops_list):
        scripts.clear()
        context.config.print_stdout("The models have not changed.")


migrate = current_app.extensions["migrate"]
with migrate.db.engine.connect() as connection:
    context.configure(
        connection=connection,
        target_metadata=migrate.db.metadata,
        process_revision_directives=skip_empty_migration,
        **migrate.configure_args,
    )
    with context.begin_transaction():
        context.run_migrations()
