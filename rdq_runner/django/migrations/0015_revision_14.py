from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0014_revision_13"),)
    operations = (InstallSchema(14),)
