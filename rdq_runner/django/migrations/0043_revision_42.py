from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0042_revision_41"),)
    operations = (InstallSchema(42),)
