from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0032_revision_31"),)
    operations = (InstallSchema(32),)
