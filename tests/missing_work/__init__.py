"""Lost and failed slots in every layer: how they are listed, repaired and dismissed."""
